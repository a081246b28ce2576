package dohle.conformance;

import java.util.List;
import java.util.SortedMap;
import java.util.TreeMap;

/** The section about Kafka's own integration tests: the counts, and what the missing tests wait for. */
final class KafkaTestsSection {
    private static final String ABOUT = """
        ## Apache Kafka's own integration tests

        Dohle is tested with the integration tests of Apache Kafka 4.3.1.
        The test jars are used unchanged, but the nodes of their clusters are separate processes. The reference is an
        Apache Kafka 4.3.1 that is tested in the same way.

        """;
    private static final String COLUMNS = """

        - The numbers are invocations: a method that runs with several clusters or parameters counts several times.
        - *Applicable*: the test says something about a broker outside the test's own JVM.
        """;
    private static final String NOT_RUN = """
        ### Tests that were not run

        Another %d tests pass on Kafka and were not run on Dohle. They count as not passed, and are attributed to no
        capability.

        | Module | Class | Tests |
        | --- | --- | --: |
        """;
    private static final String SINGLE_TESTS = """
        ### Results of individual tests

        The results of every invocation are in [kafka.tsv](../integration-tests/kafka-suite/results/kafka.tsv) and
        [dohle.tsv](../integration-tests/kafka-suite/results/dohle.tsv), one per line. The first line names the
        columns, which are separated by tabs. `outcome` is `passed`, `failed`, `timeout` or
        `not-applicable`; `reason` is the first line of the failure.
        A line with an empty `parameters` column may stand for all invocations of its method, and one with the method
        `*` for the whole class. [capabilities.tsv](../integration-tests/kafka-suite/results/capabilities.tsv) maps
        failures to the capabilities above.

        """;

    private final Standing standing;
    private final StringBuilder text = new StringBuilder(ABOUT);

    KafkaTestsSection(Standing standing) {
        this.standing = standing;
    }

    String text() {
        modules();
        missing(standing.modules().stream().flatMap(module -> standing.gaps(module).stream()).toList());
        notRun(standing.modules().stream().flatMap(module -> standing.notRun(module).stream()).toList());
        return text.append(SINGLE_TESTS).toString();
    }

    private void modules() {
        text.append("| Module | Applicable | Pass on Kafka | Pass on Dohle |\n");
        text.append("| --- | --: | --: | --: |\n");
        Standing.Count all = new Standing.Count(0, 0, 0);
        int withoutReference = 0;
        for (String module : standing.modules()) {
            all = all.plus(standing.count(module));
            withoutReference += standing.withoutReference(module);
            text.append(String.format("| %s (`%s`) | %s |%n", module, Tests.artifact(module),
                standing.count(module).cells()));
        }
        text.append(String.format("| all | %s |%n", all.cells())).append(COLUMNS);
        if (withoutReference > 0) {
            text.append(String.format(
                "- Not counted: %d results of Dohle for tests that were not run on Kafka yet.%n", withoutReference));
        }
        text.append('\n');
    }

    private void missing(List<Standing.Gap> gaps) {
        SortedMap<String, Integer> counts = new TreeMap<>();
        gaps.forEach(gap -> gap.waitsFor().ifPresent(capability -> counts.merge(capability, 1, Integer::sum)));
        text.append("### Missing capabilities\n\n");
        text.append("These tests pass on Kafka 4.3.1 and fail on Dohle. Each row names the missing capability, or the cause\n");
        text.append("if none is missing:\n\n");
        text.append("| Capability | Tests |\n| --- | --: |\n");
        counts.forEach((capability, count) -> text.append(String.format("| %s | %d |%n", capability, count)));
        text.append('\n');
        List<Standing.Gap> faults = gaps.stream().filter(gap -> gap.waitsFor().isEmpty()).toList();
        if (!faults.isEmpty()) {
            text.append("These tests fail because of faults in Dohle:\n\n");
            faults.forEach(gap ->
                text.append(String.format("- %s: %s%n", escape(gap.id().toString()), escape(gap.words()))));
            text.append('\n');
        }
    }

    private void notRun(List<Result.Id> tests) {
        if (tests.isEmpty()) {
            return;
        }
        text.append(String.format(NOT_RUN, tests.size()));
        SortedMap<String, Integer> counts = new TreeMap<>();
        tests.forEach(id -> counts.merge(id.module() + " | `" + id.testClass() + "`", 1, Integer::sum));
        counts.forEach((testClass, count) -> text.append(String.format("| %s | %d |%n", testClass, count)));
        text.append('\n');
    }

    /** Escapes characters with a meaning in Markdown. */
    private static String escape(String words) {
        return words.replaceAll("([<>*_`\\[\\]|])", "\\\\$1");
    }
}
