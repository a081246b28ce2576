package dohle.conformance;

import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.common.utils.Utils;

/** Runs test classes, each in its own JVM, and cleans up after them. */
final class Runner implements AutoCloseable {
    /** An invocation that takes longer hangs. The slowest one that passes takes about 180 s, on Kafka, too. */
    private static final long INVOCATION_SECONDS = 210;
    /** Time limit before the first invocation of a class, and between two invocations. */
    private static final long SILENCE_SECONDS = 240;
    /** How many classes a process with Kafka's nodes serves before it is replaced. */
    private static final int CLASSES_PER_HOST = 12;

    private final Peer peer;
    private final Lane lane;
    private final Path logs;
    private final boolean requests;
    private final Path folder;
    private Process kafkaHost;
    private String kafkaHostPort;
    private int classesOfHost;
    private Process testJvm;
    private boolean closed;

    /**
     * @param lane the ports for its nodes
     * @param requests whether to record the API keys of requests, if the peer logs them
     */
    Runner(Peer peer, Lane lane, Path logs, boolean requests) throws IOException {
        this.peer = peer;
        this.lane = lane;
        this.logs = logs;
        this.requests = requests;
        Files.createDirectories(logs);
        // Starting a node mostly waits for syncs, which take no time in memory.
        Path memory = Path.of("/dev/shm");
        folder = Files.isWritable(memory)
            ? Files.createTempDirectory(memory, "conformance-") : Files.createTempDirectory("conformance-");
    }

    /** Runs the tests and returns their results. */
    Collection<Result> run(Work work) throws IOException, InterruptedException {
        Tests.TestClass test = work.test();
        Path results = folder.resolve("results");
        Path current = folder.resolve("current");
        Path data = Files.createDirectories(folder.resolve("data"));
        Files.deleteIfExists(results);
        Path log = logs.resolve(test.module() + "-" + test.simpleName() + ".log");
        Files.deleteIfExists(log);
        Files.write(folder.resolve("only"), work.only().stream().map(Result.Id::line).toList());
        boolean hung = true;
        while (hung) {
            if (peer == Peer.KAFKA) {
                ensureKafkaHost();
            }
            Files.deleteIfExists(current);
            testJvm = start(work, results, current, data, log);
            hung = !awaitEnd(test, testJvm, results, current, log);
            DohleNode.killAllIn(folder);
            Utils.delete(data.toFile());
            Files.createDirectories(data);
            if (hung && kafkaHost != null) {
                // Its nodes belong to the aborted test.
                endKafkaHost();
            }
        }
        return ResultFile.read(results).values();
    }

    private Process start(Work work, Path results, Path current, Path data, Path log) throws IOException {
        List<String> command = new ArrayList<>(List.of(
            java(), "-Xmx1g", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto",
            "-cp", System.getProperty("java.class.path"),
            "-Djava.io.tmpdir=" + data, "-Dlog4j2.configurationFile=conformance-log4j2.properties"));
        setting(command, "peer", peer.label());
        setting(command, "module", work.test().module());
        setting(command, "only", folder.resolve("only").toString());
        setting(command, "first-port", Integer.toString(lane.firstPort()));
        setting(command, "requests", Boolean.toString(requests));
        setting(command, "results", results.toString());
        setting(command, "current", current.toString());
        setting(command, "dohle", Settings.required("dohle"));
        if (kafkaHostPort != null) {
            setting(command, "kafka-host", kafkaHostPort);
        }
        command.addAll(List.of(ClassRun.class.getName(), work.test().type(), work.methods()));
        return new ProcessBuilder(command)
            // Files that a test or a crashing JVM leaves in its working directory are deleted with the data.
            .directory(data.toFile())
            .redirectInput(new File("/dev/null"))
            .redirectErrorStream(true)
            .redirectOutput(ProcessBuilder.Redirect.appendTo(log.toFile()))
            .start();
    }

    private static void setting(List<String> command, String name, String value) {
        command.add("-D" + Settings.PREFIX + name + "=" + value);
    }

    /** Waits until the JVM exits. Returns false if a test was aborted and a new JVM must continue with the next one. */
    private boolean awaitEnd(Tests.TestClass test, Process jvm, Path results, Path current, Path log)
        throws IOException, InterruptedException {
        long began = System.currentTimeMillis();
        while (!jvm.waitFor(200, TimeUnit.MILLISECONDS)) {
            long now = System.currentTimeMillis();
            long idle = now - Math.max(began, Math.max(modified(results), modified(current)));
            if (idle > TimeUnit.SECONDS.toMillis(SILENCE_SECONDS)
                || Files.exists(current) && now - modified(current) > TimeUnit.SECONDS.toMillis(INVOCATION_SECONDS)) {
                dumpThreads(jvm, log);
                jvm.destroyForcibly().waitFor();
                return !writeDown(test, results, current, Result.Outcome.TIMEOUT, "given up");
            }
        }
        if (jvm.exitValue() != 0) {
            return !writeDown(test, results, current, Result.Outcome.FAILED, "the JVM ended with " + jvm.exitValue());
        }
        return true;
    }

    /** Records the failure. Returns whether it belongs to an invocation, so that a new JVM can continue after it. */
    private static boolean writeDown(
        Tests.TestClass test, Path results, Path current, Result.Outcome outcome, String reason
    ) throws IOException {
        if (Files.exists(current)) {
            Result running = Result.parse(Files.readString(current));
            ResultFile.append(results,
                new Result(running.id(), running.cluster(), outcome, secondsSince(modified(current)), "", reason));
            return true;
        }
        ResultFile.append(results, new Result(
            new Result.Id(test.module(), test.simpleName(), "*", ""), "-", outcome, SILENCE_SECONDS, "", reason));
        return false;
    }

    private static double secondsSince(long time) {
        return (System.currentTimeMillis() - time) / 1000.0;
    }

    private static long modified(Path file) throws IOException {
        try {
            return Files.getLastModifiedTime(file).toMillis();
        } catch (NoSuchFileException absent) {
            return 0;
        }
    }

    private static void dumpThreads(Process jvm, Path log) throws IOException, InterruptedException {
        new ProcessBuilder(Path.of(System.getProperty("java.home"), "bin", "jstack").toString(), Long.toString(jvm.pid()))
            .redirectErrorStream(true)
            .redirectOutput(ProcessBuilder.Redirect.appendTo(log.toFile()))
            .start()
            .waitFor(20, TimeUnit.SECONDS);
    }

    private void ensureKafkaHost() throws IOException {
        if (kafkaHost != null && kafkaHost.isAlive() && classesOfHost < CLASSES_PER_HOST) {
            classesOfHost++;
            return;
        }
        endKafkaHost();
        kafkaHost = new ProcessBuilder(java(), "-Xmx1500m", "-cp", System.getProperty("java.class.path"),
            "-Dlog4j2.configurationFile=conformance-log4j2.properties", "-Dconformance.log-level=error",
            KafkaHost.class.getName())
            .redirectError(ProcessBuilder.Redirect.appendTo(logs.resolve("kafka-host.log").toFile()))
            .start();
        kafkaHostPort =
            new BufferedReader(new InputStreamReader(kafkaHost.getInputStream(), StandardCharsets.UTF_8)).readLine();
        if (kafkaHostPort == null) {
            throw new IOException("the process for Kafka's nodes does not start, see " + logs.resolve("kafka-host.log"));
        }
        classesOfHost = 1;
    }

    private void endKafkaHost() {
        if (kafkaHost != null) {
            kafkaHost.destroyForcibly();
            kafkaHost = null;
        }
    }

    private static String java() {
        return Path.of(System.getProperty("java.home"), "bin", "java").toString();
    }

    /** Cleans up if the whole run is aborted. */
    void closeAtExit() {
        try {
            close();
        } catch (IOException error) {
            System.err.println("clean up: " + error);
        }
    }

    @Override
    public synchronized void close() throws IOException {
        if (closed) {
            return;
        }
        closed = true;
        if (testJvm != null) {
            testJvm.destroyForcibly();
        }
        endKafkaHost();
        DohleNode.killAllIn(folder);
        Utils.delete(folder.toFile());
    }
}
