package dohle.conformance;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/**
 * Determines which missing capability makes a test fail on Dohle that passes on Kafka. The rules are in a file with one
 * rule per line, and the first match applies. A rule has three fields, separated by tabs: the capability, a pattern for
 * the module and the invocation, and a pattern for the failure and the API keys of the requests sent. Lines that start
 * with {@code #} are comments.
 *
 * <p>A rule must not hide the next fault. So it may not match an outcome whatever its reason, nor all tests of a class.
 * Only a rule for a failure that names its cause may leave the test open, with the pattern {@code .}. No rule applies to
 * a test that was not run.
 */
final class Capabilities {
    private record Rule(String capability, Pattern test, Pattern failure) {}

    /** The pattern of a rule that recognises the capability by the failure alone. */
    private static final String ANY_TEST = ".";

    /** No test has this name, and no failure has this text. */
    private static final String UNKNOWN = "qzj";
    /** Failures that say nothing about their cause. */
    private static final List<String> COMMON_FAILURES = List.of(
        "timeout given up",
        "failed AssertionFailedError: expected: <true> but was: <false>",
        "failed AssertionFailedError: expected: <0> but was: <1>",
        "failed AssertionFailedError: Condition not met within timeout 15000.",
        "failed TimeoutException: Timed out waiting for a node assignment.",
        "failed EOFException: null");

    private final List<Rule> rules = new ArrayList<>();

    /** Reads the rules in the suite's results folder. */
    static Capabilities recorded() throws IOException {
        return new Capabilities(Recorded.folder().resolve("capabilities.tsv"), Recorded.read(Peer.KAFKA).keySet());
    }

    /**
     * Reads the rules for these tests.
     *
     * @throws IOException also if a line is malformed or matches too much
     */
    Capabilities(Path file, Collection<Result.Id> tests) throws IOException {
        // A pattern that names its methods matches none of these, so one that matches them all covers the class.
        Collection<List<String>> classesWithOtherMethods = tests.stream().collect(Collectors.groupingBy(
            id -> id.module() + " " + id.type(),
            Collectors.mapping(
                id -> name(new Result.Id(id.module(), id.type(), id.method() + UNKNOWN, id.parameters())),
                Collectors.toList()))).values();
        List<String> anyOutcome = Stream.of(Result.Outcome.values()).map(it -> it.label() + " " + UNKNOWN).toList();
        for (String line : Files.readAllLines(file)) {
            if (!line.isBlank() && !line.startsWith("#")) {
                String[] fields = line.split("\t");
                if (fields.length != 3) {
                    throw new IOException(file + ": expected three fields: " + line);
                }
                Rule rule = new Rule(fields[0], Pattern.compile(fields[1]), Pattern.compile(fields[2]));
                if (matchesFailure(rule, anyOutcome)) {
                    throw new IOException(file + ": name the failure, or the line excuses any: " + line);
                }
                boolean coversClass = fields[1].equals(ANY_TEST) ? matchesFailure(rule, COMMON_FAILURES)
                    : classesWithOtherMethods.stream().anyMatch(all -> all.stream().allMatch(rule.test().asPredicate()));
                if (coversClass) {
                    throw new IOException(file + ": name the methods, or the line excuses a whole class: " + line);
                }
                rules.add(rule);
            }
        }
    }

    /** Whether a rule matches one of these failures in a test that has only sent Metadata and ApiVersions. */
    private static boolean matchesFailure(Rule rule, List<String> failures) {
        return failures.stream().map(failure -> failure + " apis=,3,18,").anyMatch(rule.failure().asPredicate());
    }

    private static String name(Result.Id id) {
        return id.module() + " " + id;
    }

    /**
     * What a test waits for; empty if no rule matches.
     *
     * @param result that of the test, or of its method or class if these could not start
     */
    Optional<String> missing(Result.Id id, Result result) {
        String test = name(id);
        String failure = result.outcome().label() + " " + result.reason() + " apis=," + result.apis() + ",";
        return rules.stream().filter(rule -> rule.test().matcher(test).find() && rule.failure().matcher(failure).find())
            .map(Rule::capability).findFirst();
    }
}
