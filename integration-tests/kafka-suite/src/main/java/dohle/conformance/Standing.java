package dohle.conformance;

import java.io.IOException;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.stream.Stream;

/** Compares Dohle's results with Kafka's. Only tests that pass on Kafka count. */
final class Standing {
    /** Counts of invocations. */
    record Count(int applicable, int onKafka, int onDohle) {
        Count plus(Count other) {
            return new Count(applicable + other.applicable, onKafka + other.onKafka, onDohle + other.onDohle);
        }

        /** The cells of a table row. */
        String cells() {
            return String.format("%d | %d | %d", applicable, onKafka, onDohle);
        }
    }

    /**
     * An invocation that passes on Kafka, and was run on Dohle without passing.
     *
     * @param waitsFor the missing capability; empty if the failure is a fault of Dohle
     * @param words the outcome and reason on Dohle
     */
    record Gap(Result.Id id, Optional<String> waitsFor, String words) {}

    private final SortedMap<Result.Id, Result> kafka;
    private final SortedMap<Result.Id, Result> dohle;
    private final Capabilities capabilities;

    Standing(SortedMap<Result.Id, Result> kafka, SortedMap<Result.Id, Result> dohle, Capabilities capabilities) {
        this.kafka = kafka;
        this.dohle = dohle;
        this.capabilities = capabilities;
    }

    /** Compares the recorded results. */
    static Standing recorded() throws IOException {
        return new Standing(Recorded.read(Peer.KAFKA), Recorded.read(Peer.DOHLE), Capabilities.recorded());
    }

    /** The modules whose tests were run on Kafka. */
    Set<String> modules() {
        Set<String> modules = new TreeSet<>();
        kafka.keySet().forEach(id -> modules.add(id.module()));
        return modules;
    }

    /**
     * The number of Dohle's results without a counterpart on Kafka, because those tests were not run there yet. A
     * method or class that waits for a cluster counts once.
     */
    int withoutReference(String module) {
        Set<Result.Id> asked = new HashSet<>();
        for (Result.Id id : kafka.keySet()) {
            asked.add(id);
            asked.add(new Result.Id(id.module(), id.type(), id.method(), ""));
            asked.add(new Result.Id(id.module(), id.testClass(), "*", ""));
        }
        return (int) dohle.values().stream()
            .filter(result -> result.id().module().equals(module) && !asked.contains(result.id()))
            .filter(result -> result.outcome() != Result.Outcome.NOT_APPLICABLE)
            .count();
    }

    /** The counts for each class of a module, by name. */
    SortedMap<String, Count> classes(String module) {
        SortedMap<String, Count> classes = new TreeMap<>();
        kafka.values().stream().filter(result -> result.id().module().equals(module)).forEach(result ->
            classes.merge(result.id().testClass(), count(result), Count::plus));
        return classes;
    }

    /** The counts for a module. */
    Count count(String module) {
        return classes(module).values().stream().reduce(new Count(0, 0, 0), Count::plus);
    }

    private Count count(Result onKafka) {
        boolean passes = onKafka.outcome() == Result.Outcome.PASSED;
        Result onDohle = onDohle(onKafka.id());
        boolean follows = passes && onDohle != null && onDohle.outcome() == Result.Outcome.PASSED;
        boolean applicable = passes || onKafka.outcome().isFailure();
        return new Count(applicable ? 1 : 0, passes ? 1 : 0, follows ? 1 : 0);
    }

    /** The invocations that pass on Kafka, and were run on Dohle without passing, in order. */
    List<Gap> gaps(String module) {
        List<Gap> gaps = new ArrayList<>();
        for (Result.Id id : passedOnKafka(module)) {
            Result onDohle = onDohle(id);
            if (onDohle != null && onDohle.outcome() != Result.Outcome.PASSED) {
                gaps.add(new Gap(id, capabilities.missing(id, onDohle), onDohle.outcome().label() + ": " + onDohle.reason()));
            }
        }
        return gaps;
    }

    /** The invocations that pass on Kafka and have no result on Dohle, in order. */
    List<Result.Id> notRun(String module) {
        return passedOnKafka(module).stream().filter(id -> onDohle(id) == null).toList();
    }

    private List<Result.Id> passedOnKafka(String module) {
        return kafka.values().stream().filter(result -> result.outcome() == Result.Outcome.PASSED).map(Result::id)
            .filter(id -> id.module().equals(module)).toList();
    }

    /**
     * The result of an invocation on Dohle. If the method's invocations or the whole class could not start, this is the
     * result that was recorded for the method or class. Null if it was not run.
     */
    private Result onDohle(Result.Id id) {
        return Stream.of(id, new Result.Id(id.module(), id.type(), id.method(), ""),
                new Result.Id(id.module(), id.testClass(), "*", ""))
            .map(dohle::get).filter(Objects::nonNull).findFirst().orElse(null);
    }
}
