import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.apache.kafka.common.utils.internals.Exit;

/**
 * Runs many of Kafka's tools in one JVM, because each JVM takes a second to start.
 *
 * <p>Each line of standard input is a call: the main class, its standard input and its arguments, separated by tabs; \n and \t
 * stand for a line break and a tab. The answer is the output, a line each, with `out|` or `err|` in front, and then `exit|` with the
 * status. It is `exit|ended` if the tool has ended the JVM, whose own status then counts.
 */
public final class ToolSession {
    /** Unwinds a tool that wants to end the JVM. */
    private static final class Ended extends Error {
        private static final long serialVersionUID = 1;

        Ended() {
            super(null, null, false, false);
        }
    }

    private static Integer status;
    private static final List<Runnable> HOOKS = new ArrayList<>();
    private static volatile Runnable atEnd = () -> { };

    public static void main(String[] none) throws Exception {
        PrintStream answers = System.out;
        Exit.Procedure end = (code, message) -> {
            // A tool may catch the error and ask again, with another status.
            if (status == null) {
                status = code;
                PrintStream nowhere = new PrintStream(OutputStream.nullOutputStream());
                System.setOut(nowhere);
                System.setErr(nowhere);
            }
            throw new Ended();
        };
        Exit.setExitProcedure(end);
        Exit.setHaltProcedure(end);
        Exit.setShutdownHookAdder((name, hook) -> HOOKS.add(hook));
        Runtime.getRuntime().addShutdownHook(new Thread(() -> atEnd.run()));
        InputStream calls = System.in;
        BufferedReader lines = new BufferedReader(new InputStreamReader(calls, StandardCharsets.UTF_8));
        for (String line = lines.readLine(); line != null; line = lines.readLine()) {
            String[] call = line.split("\t", -1);
            ByteArrayOutputStream out = new ByteArrayOutputStream();
            ByteArrayOutputStream err = new ByteArrayOutputStream();
            System.setIn(new ByteArrayInputStream(call[1].replace("\\n", "\n").replace("\\t", "\t").getBytes(StandardCharsets.UTF_8)));
            System.setOut(new PrintStream(out, true, StandardCharsets.UTF_8));
            System.setErr(new PrintStream(err, true, StandardCharsets.UTF_8));
            status = null;
            HOOKS.clear();
            PrintStream toolOut = System.out;
            // The parser of some tools does not use Kafka's `Exit`.
            atEnd = () -> answer(answers, out, err, "ended");
            try {
                String[] arguments = Arrays.copyOfRange(call, 2, call.length);
                Class.forName(call[0]).getMethod("main", String[].class).invoke(null, (Object) arguments);
                status = status == null ? 0 : status;
            } catch (java.lang.reflect.InvocationTargetException thrown) {
                if (status == null) {
                    // The JVM would print it and fail.
                    thrown.getCause().printStackTrace();
                    status = 1;
                }
            }
            System.setOut(toolOut);
            HOOKS.forEach(Runnable::run);
            atEnd = () -> { };
            answer(answers, out, err, status.toString());
        }
    }

    private static void answer(PrintStream answers, ByteArrayOutputStream out, ByteArrayOutputStream err, String end) {
        answer(answers, "out|", out);
        answer(answers, "err|", err);
        answers.println("exit|" + end);
        answers.flush();
    }

    private static void answer(PrintStream answers, String mark, ByteArrayOutputStream text) {
        if (text.size() > 0) {
            text.toString(StandardCharsets.UTF_8).lines().forEach(line -> answers.println(mark + line));
        }
    }
}
