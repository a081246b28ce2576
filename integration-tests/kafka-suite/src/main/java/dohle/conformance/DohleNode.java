package dohle.conformance;

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.server.common.Feature;
import org.apache.kafka.server.common.MetadataVersion;

/** A {@code dohle server} process. */
final class DohleNode implements Node {
    private static final long START_SECONDS = 60;
    private static final long STOP_SECONDS = 60;

    private final String binary = Settings.required("dohle");
    private final NodeFiles files;
    private volatile Process process;

    DohleNode(NodeFiles files) {
        this.files = files;
    }

    /**
     * Kills the nodes that have outlived their test, which it knows by their settings in {@code folder}. A remembered
     * process id would not do: a long class uses up all ids, and that of a dead node may then belong to another broker.
     */
    static void killAllIn(Path folder) {
        ProcessHandle.allProcesses()
            .filter(process -> hasSettingsIn(folder, process))
            .forEach(ProcessHandle::destroyForcibly);
    }

    private static boolean hasSettingsIn(Path folder, ProcessHandle process) {
        List<String> arguments = process.info().arguments().map(List::of).orElse(List.of());
        int option = arguments.size() - 2;
        return option >= 0 && arguments.get(option).equals("--config")
            && arguments.get(option + 1).startsWith(folder + File.separator);
    }

    /** Formats the node's folders with the feature levels of the test, whose defaults are not those of the binary. */
    @Override
    public void format(Format format) throws IOException, InterruptedException {
        List<String> command = new ArrayList<>(List.of(
            binary, "storage", "format", "--config", files.settings.toString(), "--cluster-id", format.clusterId()));
        MetadataVersion version = format.bootstrap().metadataVersion();
        command.addAll(List.of("--feature", MetadataVersion.FEATURE_NAME + "=" + version.featureLevel()));
        for (Feature feature : Feature.PRODUCTION_FEATURES) {
            // The level of kraft.version follows from the type of the quorum.
            if (feature != Feature.KRAFT_VERSION) {
                short level = format.bootstrap().featureLevel(feature.featureName());
                command.addAll(List.of("--feature", feature.featureName() + "=" + level));
            }
        }
        if (format.initialVoters().isPresent()) {
            command.addAll(List.of("--initial-controllers", format.initialVoters().get()));
        } else if (format.dynamicQuorum()) {
            command.add("--no-initial-controllers");
        }
        Process formatting = launch(command);
        if (formatting.waitFor() != 0) {
            throw new IOException("dohle storage format: " + lastLine());
        }
        for (Map.Entry<String, Uuid> directory : format.directoryIds().entrySet()) {
            setDirectoryId(Path.of(directory.getKey(), "meta.properties"), directory.getValue());
        }
    }

    /** The storage tool chooses the ids by itself, but some tests know them in advance. */
    private static void setDirectoryId(Path file, Uuid id) throws IOException {
        if (Files.exists(file)) {
            String text = Files.readString(file);
            Files.writeString(file, text.replaceAll("(?m)^directory\\.id=.*$", "directory.id=" + id));
        }
    }

    @Override
    public void start() throws IOException, InterruptedException {
        if (running()) {
            throw new IllegalStateException("node " + files.id + " is already running");
        }
        RequestLog.follow(files.output);
        Process started = launch(List.of(binary, "server", "--config", files.settings.toString()));
        process = started;
        long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(START_SECONDS);
        while (!answers()) {
            if (!started.isAlive()) {
                throw new IOException("dohle server exited with " + started.exitValue() + ": " + lastLine());
            }
            if (System.nanoTime() > end) {
                started.destroyForcibly().waitFor();
                throw new IOException("dohle server did not answer within " + START_SECONDS + " s: " + lastLine());
            }
            TimeUnit.MILLISECONDS.sleep(5);
        }
    }

    @Override
    public void stop() throws IOException, InterruptedException {
        Process running = process;
        if (running == null) {
            return;
        }
        running.destroy();
        boolean ended = running.waitFor(STOP_SECONDS, TimeUnit.SECONDS);
        if (!ended) {
            running.destroyForcibly().waitFor();
        }
        RequestLog.finish(files.output);
        if (!ended) {
            throw new IOException("dohle server did not stop within " + STOP_SECONDS + " s");
        }
    }

    @Override
    public boolean running() {
        Process current = process;
        return current != null && current.isAlive();
    }

    private Process launch(List<String> command) throws IOException {
        ProcessBuilder builder = new ProcessBuilder(command);
        builder.environment().put("DOHLE_LOG", RequestLog.levels());
        return builder
            .redirectInput(new File("/dev/null"))
            .redirectErrorStream(true)
            .redirectOutput(ProcessBuilder.Redirect.appendTo(files.output.toFile()))
            .start();
    }

    /** Whether the node answers. ApiVersions is answered even before authentication. */
    private boolean answers() {
        return answers(false) || answers(true);
    }

    private boolean answers(boolean encrypted) {
        try (Wire wire = new Wire(files.port, encrypted, Optional.empty())) {
            return wire.versions().errorCode() == 0;
        } catch (IOException notYet) {
            return false;
        }
    }

    private String lastLine() throws IOException {
        List<String> lines = Files.readAllLines(files.output);
        return lines.isEmpty() ? "no output" : lines.get(lines.size() - 1);
    }
}
