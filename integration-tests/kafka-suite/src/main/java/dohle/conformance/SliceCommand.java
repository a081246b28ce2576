package dohle.conformance;

import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Set;
import java.util.SortedMap;
import java.util.TreeSet;
import java.util.stream.Collectors;

/** {@code slice}: runs some of the tests recorded as passing on Dohle. It fails if one does not pass any more. */
final class SliceCommand {
    /**
     * Tests that pass only by chance, and so are in no slice. Three expect the error that the client reports after its
     * broker was down for seconds. After a quicker restart, it usually reports the lost connection instead. The fourth
     * creates a topic and then waits until it does not exist, so it passes only while the creation is under way. The
     * last one takes about as long as the runner allows, also with Kafka.
     */
    private static final Set<String> RACY_METHODS = Set.of(
        "testLeaderRestartWithoutLeadershipChangeExplicitAcknowledgementAsync",
        "testLeaderRestartWithoutLeadershipChangeExplicitAcknowledgementSync",
        "testLeaderRestartWithoutLeadershipChangeImplicitAcknowledgement",
        "testCannotSendToInternalTopic",
        "testVersionProbingUpgrade");

    private SliceCommand() {}

    /** Returns the exit code: 1 if a test did not pass, or if docs/compatibility.md is out of date. */
    static int run(Options options) throws IOException, InterruptedException {
        if (LedgerCommand.check() != 0) {
            return 1;
        }
        int turn = options.number("turn", -1, 0);
        double budget = 60.0 * options.number("minutes", 10, 1);
        int jobs = options.number("jobs", 2, 1);
        SortedMap<Result.Id, Result> recorded = Recorded.read(Peer.DOHLE);
        List<Result> passing = recorded.values().stream()
            .filter(result -> result.outcome() == Result.Outcome.PASSED && !RACY_METHODS.contains(result.id().method()))
            .toList();
        Slice slice = new Slice(passing, Tests.all(), new Estimate(recorded));
        List<Work> all = new ArrayList<>(slice.core());
        int core = all.size();
        all.addAll(slice.rest(turn));
        System.out.printf("%d invocations pass; turn %d starts with %s%n", passing.size(), turn, slice.describe());

        Estimate estimate = new Estimate(recorded);
        Progress progress = new Progress(all, estimate, budget);
        Set<Result.Id> failed = new TreeSet<>();
        int[] taken = {0};
        new Workers(Peer.DOHLE, Path.of(Settings.required("cache")), jobs, false).run(
            all,
            work -> taken[0]++ < core || progress.seconds() + estimate.seconds(work) < budget,
            (work, results) -> {
                progress.done(work, results);
                failed.addAll(missed(work, results));
            });
        progress.end();
        Set<Result.Id> failedTwice = failedAgain(failed, estimate);
        failed.removeAll(failedTwice);
        failed.forEach(id -> System.out.println("failed once, but passed when run alone: " + id.module() + " " + id));
        failedTwice.forEach(id -> System.out.println("recorded as passing, but fails: " + id.module() + " " + id));
        return failedTwice.isEmpty() ? 0 : 1;
    }

    /**
     * Runs failed tests again, one after another. Some of Kafka's tests have timeouts of a few seconds, which are too
     * short for a busy machine. Real faults of the broker fail again.
     */
    private static Set<Result.Id> failedAgain(Set<Result.Id> failed, Estimate estimate)
        throws IOException, InterruptedException {
        if (failed.isEmpty()) {
            return Set.of();
        }
        System.out.println(failed.size() + " did not pass and are run again, alone");
        List<Work> again = Work.of(failed, Tests.all());
        Progress progress = new Progress(again, estimate, Double.MAX_VALUE);
        Set<Result.Id> failedTwice = new TreeSet<>();
        new Workers(Peer.DOHLE, Path.of(Settings.required("cache")), 1, false).run(again, work -> true, (work, results) -> {
            progress.done(work, results);
            failedTwice.addAll(missed(work, results));
        });
        progress.end();
        return failedTwice;
    }

    /** The selected invocations that did not pass, for any reason. */
    private static Set<Result.Id> missed(Work work, Collection<Result> results) {
        Set<Result.Id> missed = new TreeSet<>(work.only());
        missed.removeAll(results.stream().filter(result -> result.outcome() == Result.Outcome.PASSED)
            .map(Result::id).collect(Collectors.toSet()));
        return missed;
    }
}
