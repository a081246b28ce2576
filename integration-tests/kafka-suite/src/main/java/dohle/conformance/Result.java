package dohle.conformance;

import java.util.Locale;

/**
 * The result of one invocation of a test.
 *
 * @param parameters distinguishes invocations of a method; ends with {@code #} and a number if they are otherwise equal
 * @param cluster the nodes; {@code -} if there were none
 * @param seconds the duration, including setup and cleanup
 * @param apis the API keys of the requests to the nodes, in ascending order and separated by commas; empty if unknown
 * @param reason the first line of the failure, or why the test does not apply; empty for {@code PASSED}
 */
public record Result(Id id, String cluster, Outcome outcome, double seconds, String apis, String reason) {
    /** The outcomes; the results contain their labels. */
    public enum Outcome {
        /** The test passed with a cluster of the peer. */
        PASSED,
        /** The test applies and failed. */
        FAILED,
        /** The test was aborted because it took too long. */
        TIMEOUT,
        /** The test does not apply to a broker outside the JVM. */
        NOT_APPLICABLE;

        String label() {
            return name().toLowerCase(Locale.ROOT).replace('_', '-');
        }

        static Outcome of(String label) {
            return valueOf(label.toUpperCase(Locale.ROOT).replace('-', '_'));
        }

        /** Whether the test applies and the peer did not pass it. */
        boolean isFailure() {
            return this == FAILED || this == TIMEOUT;
        }
    }

    /**
     * Identifies an invocation.
     *
     * @param module the module that contains the test
     * @param type the name of the class without its package
     */
    public record Id(String module, String type, String method, String parameters) implements Comparable<Id> {
        @Override
        public int compareTo(Id other) {
            return java.util.Comparator.comparing(Id::module).thenComparing(Id::type).thenComparing(Id::method)
                .thenComparing(Id::parameters).compare(this, other);
        }

        /** The top-level class, which runs its nested test classes as well. */
        String testClass() {
            int nested = type.indexOf('$');
            return nested < 0 ? type : type.substring(0, nested);
        }

        /** The id as the first fields of a line. */
        String line() {
            return String.join("\t", module, type, method, parameters);
        }

        /** Parses the id at the beginning of a line. */
        static Id parse(String line) {
            String[] fields = line.split("\t", -1);
            return new Id(fields[0], fields[1], fields[2], fields[3]);
        }

        @Override
        public String toString() {
            return type + "." + method + (parameters.isEmpty() ? "" : " [" + parameters + "]");
        }
    }

    static final String HEADER = "module\tclass\tmethod\tparameters\tcluster\toutcome\tseconds\tapis\treason";

    /** Formats the result as one line; see {@link #parse}. */
    String line() {
        return String.join("\t",
            id.line(), cluster, outcome.label(), String.format(Locale.ROOT, "%.1f", seconds).replace(".0", ""), apis,
            reason);
    }

    static Result parse(String line) {
        String[] fields = line.split("\t", -1);
        return new Result(
            Id.parse(line), fields[4], Outcome.of(fields[5]), Double.parseDouble(fields[6]), fields[7], fields[8]);
    }

    /** The first line of the text, without parts that change from run to run. */
    static String oneLine(String text) {
        String line = text.strip().lines().findFirst().orElse("");
        line = line.replaceAll("\\s+", " ").replaceAll("@[0-9a-f]{5,}", "@").replaceAll("(/dev/shm|/tmp)/[^ ,;)]*", "FOLDER")
            .replaceAll("localhost(/127\\.0\\.0\\.1)?:\\d{4,5}", "localhost:PORT");
        return line.length() > 300 ? line.substring(0, 300) + "…" : line;
    }
}
