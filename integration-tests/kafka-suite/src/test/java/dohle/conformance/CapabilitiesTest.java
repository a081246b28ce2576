package dohle.conformance;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

final class CapabilitiesTest {
    private static final Result.Id CORE = new Result.Id("core", "SomeTest", "test", "combined");
    private static final Result.Id TOOLS = new Result.Id("tools", "SomeTest", "test", "");

    @TempDir
    private Path folder;

    private Capabilities rules(String text) throws IOException {
        return new Capabilities(Files.writeString(folder.resolve("rules.tsv"), text), List.of(CORE, TOOLS));
    }

    private static Optional<String> missing(Capabilities rules, Result.Id id, String reason) {
        return rules.missing(id, new Result(id, "-", Result.Outcome.FAILED, 0, "", reason));
    }

    private void assertRefused(String test, String failure, String advice) {
        String message = assertThrows(IOException.class, () -> rules("some\t" + test + "\t" + failure)).getMessage();
        assertTrue(message.contains(advice), message);
    }

    @Test
    void firstMatchingRuleDeterminesCapability() throws IOException {
        Capabilities rules = rules("# a comment\n\nfirst\tcore SomeTest\\.test \tfailed .*: NO\nsecond\t.\tNO\n");
        assertEquals(Optional.of("first"), missing(rules, CORE, "AssertionError: NO"));
        assertEquals(Optional.of("second"), missing(rules, TOOLS, "AssertionError: NO"));
        assertEquals(Optional.empty(), missing(rules, TOOLS, "yes"));
    }

    @Test
    void ruleMustNameTheFailure() {
        for (String failure : List.of(".", ".*", "^failed", "^timeout", "^not-applicable", "NO|", "apis=")) {
            assertRefused("core SomeTest\\.test ", failure, "name the failure");
        }
    }

    @Test
    void ruleMustNotCoverClassWhateverItsFailure() throws IOException {
        for (String failure : List.of("given up", "expected: <true>", "SHARE_FETCH", "^not-run")) {
            for (String test : List.of("^", "tools SomeTest\\.", "SomeTest\\.\\w+", "SomeTest\\.test", "\\[combined]")) {
                assertRefused(test, failure, "name the methods");
            }
            rules("some\ttools SomeTest\\.test$\t" + failure);
        }
    }

    @Test
    void ruleForAnyTestMustNotMatchCommonFailure() throws IOException {
        for (String failure : List.of("given up", "AssertionFailedError", "expected: <true>")) {
            assertRefused(".", failure, "name the methods");
        }
        rules("some\t.\tSHARE_FETCH");
    }
}
