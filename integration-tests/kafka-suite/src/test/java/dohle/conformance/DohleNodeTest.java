package dohle.conformance;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Path;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

final class DohleNodeTest {
    /** A process with the arguments of a node. It exits with 0 once its input is closed. */
    private static Process node(Path folder) throws IOException {
        String settings = folder.resolve("server-0.properties").toString();
        return new ProcessBuilder("sh", "-c", "read line; exit 0", "server", "--config", settings).start();
    }

    @Test
    void onlyTheNodesOfOneRunnerAreKilled(@TempDir Path parent) throws IOException, InterruptedException {
        Process own = node(parent.resolve("runner-1/data"));
        Process other = node(parent.resolve("runner-12/data"));
        DohleNode.killAllIn(parent.resolve("runner-1"));
        assertTrue(own.waitFor(60, TimeUnit.SECONDS));
        other.getOutputStream().close();
        assertEquals(0, other.waitFor());
    }
}
