package dohle.conformance;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

final class ResultTest {
    private static final Result PASSED = new Result(
        new Result.Id("core", "SomeTest", "test", "isolated"), "1 broker and 1 controller", Result.Outcome.PASSED, 1.5, "3,18", "");
    private static final Result LATE = new Result(
        new Result.Id("core", "SomeTest", "test", "combined"), "-", Result.Outcome.TIMEOUT, 2, "", "given up");

    @Test
    void lineContainsWholeResult() {
        for (Result result : List.of(PASSED, LATE)) {
            assertEquals(result, Result.parse(result.line()));
            assertEquals(result.id(), Result.Id.parse(result.id().line()));
        }
    }

    @Test
    void fileKeepsLastResultOfEachInvocation(@TempDir Path folder) throws IOException {
        Path file = folder.resolve("results.tsv");
        assertEquals(0, ResultFile.read(file).size());
        ResultFile.write(file, List.of(PASSED, LATE));
        Result failed = new Result(PASSED.id(), "1 broker and 1 controller", Result.Outcome.FAILED, 3, "", "AssertionError: no");
        ResultFile.append(file, failed);
        assertEquals(List.of(LATE, failed), List.copyOf(ResultFile.read(file).values()));
    }
}
