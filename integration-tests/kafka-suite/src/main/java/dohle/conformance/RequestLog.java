package dohle.conformance;

import java.io.IOException;
import java.io.RandomAccessFile;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.SortedSet;
import java.util.TreeSet;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/**
 * Collects the APIs that the nodes were called with during the current test, from the nodes' logs. Tests reach nodes in
 * many ways, including their own sockets, so only the nodes see all requests.
 */
final class RequestLog {
    /** Controllers log the requests of brokers, too. */
    private static final Pattern REQUEST =
            Pattern.compile("request api_key=(\\d+) version=\\d+ correlation_id=-?\\d+ listener=\"(?!CONTROLLER)");
    /** How far the output of each running node was read. */
    private static final Map<Path, Long> POSITIONS = new LinkedHashMap<>();
    private static final SortedSet<Integer> APIS = new TreeSet<>();

    private RequestLog() {}

    /** The log levels for the nodes, as a value for {@code DOHLE_LOG}. */
    static String levels() {
        String usual = "info,openraft=warn";
        return Boolean.parseBoolean(Settings.required("requests")) ? usual + ",dohle_broker::dispatch::dispatcher=trace" : usual;
    }

    /** Starts to follow the output file of a node. */
    static synchronized void follow(Path output) throws IOException {
        POSITIONS.put(output, Files.exists(output) ? Files.size(output) : 0);
    }

    /** Reads the rest of the output file of a node that has exited. */
    static synchronized void finish(Path output) throws IOException {
        read(output);
        POSITIONS.remove(output);
    }

    /** Called when a test starts. */
    static synchronized void begin() {
        readAll();
        APIS.clear();
    }

    /** The API keys in ascending order, separated by commas. */
    static synchronized String apis() {
        readAll();
        return APIS.stream().map(String::valueOf).collect(Collectors.joining(","));
    }

    private static void readAll() {
        try {
            for (Path output : POSITIONS.keySet()) {
                read(output);
            }
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static void read(Path output) throws IOException {
        Long position = POSITIONS.get(output);
        if (position == null || !Files.exists(output)) {
            return;
        }
        try (RandomAccessFile file = new RandomAccessFile(output.toFile(), "r")) {
            file.seek(position);
            byte[] fresh = new byte[Math.toIntExact(file.length() - position)];
            file.readFully(fresh);
            Matcher requests = REQUEST.matcher(new String(fresh, StandardCharsets.ISO_8859_1));
            // An incomplete line is read again the next time.
            int end = 0;
            while (requests.find()) {
                APIS.add(Integer.valueOf(requests.group(1)));
                end = requests.end();
            }
            POSITIONS.put(output, position + end);
        }
    }
}
