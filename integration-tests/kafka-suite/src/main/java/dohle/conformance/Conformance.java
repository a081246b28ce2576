package dohle.conformance;

import java.io.IOException;
import java.util.Arrays;
import java.util.List;

/** The commands of {@code scripts/conformance}. */
public final class Conformance {
    private static final String USAGE = """
        scripts/conformance run [--peer dohle|kafka] [--module M] [--class REGEX] [--method REGEX]
                                [--failed | --listed | --passed-on PEER [--able]] [--missing] [--jobs N]
            Run tests; by default all that match the filters. --failed: invocations that failed in their last run;
            --listed: invocations recorded as passing; --passed-on: invocations that passed in the last run on this
            peer; --able: exclude tests that docs/compatibility.md counts as waiting for a capability or as not
            run. --missing: exclude invocations, or classes if used alone, that were run before. --jobs: number of
            classes to run concurrently.
        scripts/conformance record [--peer dohle|kafka]
            Copy the results of runs into the recorded results of the suite, and write docs/compatibility.md.
        scripts/conformance slice --turn NUMBER [--minutes N] [--jobs N]
            Run a part of the tests recorded as passing: some for every API and module, and a different part of the
            others for each turn.
        scripts/conformance ledger [--check]
            Write docs/compatibility.md from the recorded results, or check that it is up to date.
        scripts/conformance classes
            List the test classes.
        """;

    private Conformance() {}

    /** Runs a command; see the usage text. */
    public static void main(String[] arguments) throws IOException, InterruptedException {
        if (arguments.length == 0 || arguments[0].equals("--help")) {
            System.out.print(USAGE);
            return;
        }
        List<String> rest = Arrays.asList(arguments).subList(1, arguments.length);
        try {
            System.exit(switch (arguments[0]) {
                case "run" -> RunCommand.run(
                    new Options(rest, "peer", "module", "class", "method", "missing!", "failed!", "listed!",
                        "passed-on", "able!", "jobs"));
                case "record" -> RecordCommand.run(new Options(rest, "peer"));
                case "slice" -> SliceCommand.run(new Options(rest, "turn", "minutes", "jobs"));
                case "ledger" -> LedgerCommand.run(new Options(rest, "check!"));
                case "classes" -> classes(new Options(rest));
                default -> throw new Options.Wrong("unknown command " + arguments[0]);
            });
        } catch (Options.Wrong wrong) {
            System.err.println(wrong.getMessage());
            System.err.print(USAGE);
            System.exit(2);
        }
    }

    private static int classes(Options none) {
        Tests.all().forEach(test -> System.out.println(test.module() + "\t" + test.simpleName()));
        return 0;
    }
}
