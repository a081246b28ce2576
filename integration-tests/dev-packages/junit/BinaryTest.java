import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dohle.DohleCluster;
import java.io.IOException;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** How the jar finds its binary in JVMs of their own, which have neither JUnit nor a home. */
class BinaryTest {
    @TempDir
    private Path temporary;

    /** Starts a cluster, prints its address, and stays until it is killed or its input ends. */
    static final class Program {
        public static void main(String[] arguments) throws IOException {
            System.out.println(DohleCluster.builder().start().bootstrapServers());
            System.in.read();
        }
    }

    @Test
    void jvmsShareOneBinaryAndTheirClustersEndWithThem() throws Exception {
        List<Process> jvms = List.of(program().start(), program().start(), program().start());
        for (Process jvm : jvms) {
            String line = jvm.inputReader().readLine();
            assertTrue(line.startsWith("127.0.0.1:"), line);

            try (Socket connection = new Socket("127.0.0.1", Integer.parseInt(line.split(":")[1]))) {
                connection.setSoTimeout(30_000);
                jvm.destroyForcibly();
                assertEquals(-1, connection.getInputStream().read());
            }
        }

        try (Stream<Path> files = Files.walk(ownFolder())) {
            assertEquals(1, files.filter(Files::isRegularFile).count());
        }
    }

    @Test
    void folderThatOthersMayWriteToIsRefused() throws Exception {
        Files.createDirectory(ownFolder());
        Files.setPosixFilePermissions(ownFolder(), PosixFilePermissions.fromString("rwxrwxrwx"));
        assertFails("with the mode 700", program());
    }

    @Test
    void folderWithoutProgramsIsNamed() throws Exception {
        ProcessBuilder program = program();
        String mount = "mount -t tmpfs -o noexec tmpfs \"$0\" && exec \"$@\"";
        program.command().addAll(0, List.of("unshare", "--mount", "sh", "-c", mount, temporary.toString()));
        assertFails(temporary + " allows no programs", program);
    }

    @Test
    void otherSystemNeedsTheVariable() throws Exception {
        ProcessBuilder program = program("-Dos.arch=riscv64");
        assertFails("no binary for Linux-riscv64", program);

        program.environment().put("DOHLE_BIN", temporary.toString());
        assertFails("DOHLE_BIN names", program);

        program.environment().put("DOHLE_BIN", DohleCluster.binary().toString());
        assertTrue(outputOf(program).startsWith("127.0.0.1:"));
    }

    private Path ownFolder() throws IOException {
        return temporary.resolve("dohle-jar-" + Files.getAttribute(temporary, "unix:uid"));
    }

    private ProcessBuilder program(String... options) {
        String classPath = originOf(DohleCluster.class) + ":" + originOf(Program.class);
        List<String> command = new ArrayList<>(List.of("java", "-cp", classPath, "-Duser.home=?", "-Djava.io.tmpdir=" + temporary));
        command.addAll(List.of(options));
        command.add(Program.class.getName());
        return new ProcessBuilder(command).redirectErrorStream(true);
    }

    private static String originOf(Class<?> type) {
        return type.getProtectionDomain().getCodeSource().getLocation().getPath();
    }

    private static String outputOf(ProcessBuilder program) throws IOException {
        Process jvm = program.start();
        jvm.getOutputStream().close();
        return jvm.inputReader().lines().collect(Collectors.joining("\n"));
    }

    private static void assertFails(String reason, ProcessBuilder program) throws IOException {
        String output = outputOf(program);
        assertTrue(output.contains(reason), output);
    }
}
