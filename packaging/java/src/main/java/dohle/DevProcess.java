package dohle;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;

/** A running {@code dohle dev}. It ends by itself with the JVM, but not with the thread that has started it. */
final class DevProcess {
    /** Enough for the reason of a failed start, with the ends of the logs of all nodes. */
    private static final int LINES_KEPT = 300;

    private final Process process;
    private final Json addresses;

    /** Returns once the cluster is ready. */
    DevProcess(List<String> options) {
        List<String> arguments = new ArrayList<>(List.of("--json"));
        arguments.addAll(options);
        process = run(arguments);

        try {
            Future<String> messages = inBackground(this::forwardMessages);
            String line = await(inBackground(process.inputReader(StandardCharsets.UTF_8)::readLine));
            if (line == null) {
                throw failure(await(messages));
            }

            addresses = Json.parse(line);
        } catch (RuntimeException error) {
            stop();
            throw error;
        }
    }

    Json addresses() {
        return addresses;
    }

    String act(String action, String... values) {
        return act(action, List.of(), values);
    }

    /** Returns what the action has printed. */
    String act(String action, List<String> options, String... values) {
        // Its port may belong to another cluster by now.
        if (!process.isAlive()) {
            throw new DohleException("the cluster has stopped");
        }

        List<String> arguments = new ArrayList<>(List.of(action, "--control=" + addresses.field("control").text()));
        arguments.addAll(options);
        arguments.add("--");
        arguments.addAll(List.of(values));

        Process command = run(arguments);
        try {
            Future<String> output = inBackground(() -> textOf(command.getInputStream()));
            Future<String> reason = inBackground(() -> textOf(command.getErrorStream()));
            if (await(inBackground(command::waitFor)) != 0) {
                throw failure(await(reason));
            }

            return await(output).strip();
        } finally {
            command.destroy();
        }
    }

    /** Waits for the end even on an interrupted thread, as that of a test that has run out of time. */
    void stop() {
        // Process.destroy would also close the pipe with the last messages.
        process.toHandle().destroy();

        // Process.onExit needs the common pool, which the application under test may have filled.
        boolean wasInterrupted = false;
        while (process.isAlive()) {
            try {
                process.waitFor();
            } catch (InterruptedException error) {
                wasInterrupted = true;
            }
        }

        if (wasInterrupted) {
            Thread.currentThread().interrupt();
        }
    }

    private static Process run(List<String> arguments) {
        List<String> command = new ArrayList<>(List.of(Binary.path().toString(), "dev"));
        command.addAll(arguments);

        try {
            return new ProcessBuilder(command).start();
        } catch (IOException error) {
            throw new DohleException(error.getMessage(), error);
        }
    }

    /** Returns the last lines. An inherited stream would bypass the capture of Maven, Gradle and IDEs. */
    private String forwardMessages() throws IOException {
        Deque<String> kept = new ArrayDeque<>();
        try (BufferedReader messages = process.errorReader(StandardCharsets.UTF_8)) {
            for (String line = messages.readLine(); line != null; line = messages.readLine()) {
                System.err.println(line);
                kept.addLast(line);
                if (kept.size() > LINES_KEPT) {
                    kept.removeFirst();
                }
            }
        }

        return String.join("\n", kept);
    }

    private static String textOf(InputStream stream) throws IOException {
        return new String(stream.readAllBytes(), StandardCharsets.UTF_8);
    }

    private static DohleException failure(String messages) {
        return new DohleException(messages.isBlank() ? "dohle dev has ended without a message" : messages.strip());
    }

    /** Reading from a pipe ignores interrupts, with which JUnit ends a test that has run out of time. */
    private static <T> Future<T> inBackground(Callable<T> reading) {
        FutureTask<T> task = new FutureTask<>(reading);
        Thread thread = new Thread(task, "dohle-output");
        thread.setDaemon(true);
        thread.start();
        return task;
    }

    private static <T> T await(Future<T> result) {
        try {
            return result.get();
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
            throw new DohleException("interrupted while waiting for dohle dev", error);
        } catch (ExecutionException error) {
            throw new DohleException("cannot read the output of dohle dev", error.getCause());
        }
    }
}
