import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Runs one group on a topic, and notes when each record arrives. src/clients/traffic.rs describes the commands. */
public final class Consumers {
    private static final Duration POLL = Duration.ofMillis(100);

    private final String topic;
    private final List<Thread> consumers = new ArrayList<>();
    private final Map<Integer, Phase> phases = new ConcurrentHashMap<>();
    private volatile boolean isClosing;

    /** The arrivals of the records that the producers have sent for one command. */
    private final class Phase {
        /** The times are kept in pages, because copying one large array would pause the consumers. */
        private static final int PAGE = 1 << 14;

        private final List<long[]> pages = new ArrayList<>();
        private int count;
        private int awaited;
        private boolean hasRepeated;

        synchronized void note(int number) {
            while (pages.size() <= number / PAGE) {
                pages.add(new long[PAGE]);
            }

            // An overloaded broker may make a group repeat records. The first arrival counts.
            long[] page = pages.get(number / PAGE);
            if (page[number % PAGE] == 0) {
                page[number % PAGE] = System.nanoTime();
                count++;
            } else if (!hasRepeated) {
                hasRepeated = true;
                System.err.println("records of " + topic + " have arrived more than once");
            }

            if (count == awaited) {
                notifyAll();
            }
        }

        synchronized void await(int records) throws InterruptedException {
            awaited = records;
            while (count < records) {
                wait();
            }
        }

        synchronized long[] times() {
            return pages.stream().flatMapToLong(Arrays::stream).limit(count).toArray();
        }
    }

    private Consumers(String topic) {
        this.topic = topic;
    }

    public static void main(String[] ignored) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> exitOn(error));

        Consumers current = null;
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            switch (words[0]) {
                case "open" -> {
                    current = new Consumers(words[2]);
                    current.open(words[1], Integer.parseInt(words[3]));
                }
                case "await" -> current.phase(Integer.parseInt(words[1])).await(Integer.parseInt(words[2]));
                case "times" -> System.out.println(Arrays.toString(current.phase(Integer.parseInt(words[1])).times()));
                case "close" -> current.close();
                default -> throw new IllegalArgumentException("unknown command: " + line);
            }
            System.out.println("done");
        }
    }

    private void open(String bootstrap, int count) throws InterruptedException {
        var assigned = new CountDownLatch(count);
        for (int index = 0; index < count; index++) {
            var consumer = new Thread(() -> consume(bootstrap, assigned));
            consumer.setDaemon(true);
            consumer.start();
            consumers.add(consumer);
        }

        assigned.await();
    }

    private void consume(String bootstrap, CountDownLatch assigned) {
        // The first member learns of the others from a heartbeat, which by default would take three seconds.
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", topic,
            "auto.offset.reset", "earliest", "heartbeat.interval.ms", "500");
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (consumer.assignment().isEmpty()) {
                consumer.poll(POLL);
            }
            assigned.countDown();

            while (!isClosing) {
                consumer.poll(POLL).forEach(record -> note(ByteBuffer.wrap(record.value())));
            }
        }
    }

    private void note(ByteBuffer value) {
        Phase phase = phase(value.getInt());
        phase.note(value.getInt());
    }

    private Phase phase(int index) {
        return phases.computeIfAbsent(index, ignored -> new Phase());
    }

    private void close() throws InterruptedException {
        isClosing = true;
        for (Thread consumer : consumers) {
            consumer.join();
        }
    }

    private static void exitOn(Throwable error) {
        error.printStackTrace();
        System.exit(1);
    }
}
