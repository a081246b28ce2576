import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Runs producers and one group on a topic, and times each record. src/clients/traffic.rs describes the commands. */
public final class Traffic {
    private static final Duration POLL = Duration.ofMillis(100);
    private static final int VALUE_BYTES = 1024;
    private static final long ORIGIN = System.nanoTime();

    private final String topic;
    private final boolean hasKeys;
    private final List<KafkaProducer<String, byte[]>> producers = new ArrayList<>();
    private final List<Thread> consumers = new ArrayList<>();
    private final List<Phase> phases = new CopyOnWriteArrayList<>();
    private volatile CountDownLatch resumed = new CountDownLatch(0);
    private volatile boolean isClosing;
    private volatile boolean hasRepeated;

    /** The records of one command to send. The times are nanoseconds since ORIGIN. */
    private record Phase(long[] planned, long[] acknowledged, long[] consumed, CountDownLatch unconsumed) {
        Phase(int count) {
            this(new long[count], new long[count], new long[count], new CountDownLatch(count));
        }
    }

    private Traffic(String topic, boolean hasKeys) {
        this.topic = topic;
        this.hasKeys = hasKeys;
    }

    public static void main(String[] ignored) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> exitOn(error));
        Traffic traffic = null;
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            switch (words[0]) {
                case "open" -> {
                    traffic = new Traffic(words[2], Boolean.parseBoolean(words[5]));
                    traffic.open(words[1], Integer.parseInt(words[3]), Integer.parseInt(words[4]));
                }
                case "send" -> traffic.send(Integer.parseInt(words[1]), Integer.parseInt(words[2]));
                case "await" -> traffic.awaitConsumers();
                case "pause" -> traffic.resumed = new CountDownLatch(1);
                case "resume" -> traffic.resumed.countDown();
                case "times" -> traffic.printTimes(Integer.parseInt(words[1]));
                case "close" -> traffic.close();
                default -> throw new IllegalArgumentException("unknown command: " + line);
            }
            System.out.println("done");
        }
    }

    private void open(String bootstrap, int producerCount, int consumerCount) throws InterruptedException {
        var assigned = new CountDownLatch(consumerCount);
        for (int index = 0; index < consumerCount; index++) {
            var consumer = new Thread(() -> consume(bootstrap, assigned));
            consumer.setDaemon(true);
            consumer.start();
            consumers.add(consumer);
        }
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "acks", "all", "linger.ms", "1");
        for (int index = 0; index < producerCount; index++) {
            producers.add(new KafkaProducer<>(settings, new StringSerializer(), new ByteArraySerializer()));
        }
        producers.forEach(producer -> producer.partitionsFor(topic));
        assigned.await();
    }

    private void send(int count, int perSecond) throws InterruptedException {
        var phase = new Phase(count);
        var unacknowledged = new CountDownLatch(count);
        // A producer has copied the value when send() returns.
        var value = ByteBuffer.allocate(VALUE_BYTES);
        new Random(0).nextBytes(value.array());
        value.putInt(0, phases.size());
        phases.add(phase);
        long began = now();
        for (int next = 0; next < count; next++) {
            int number = next;
            long planned = perSecond == 0 ? began : began + TimeUnit.SECONDS.toNanos(number) / perSecond;
            while (now() < planned) {
                LockSupport.parkNanos(planned - now());
            }
            phase.planned[number] = planned;
            value.putInt(Integer.BYTES, number);
            var record = new ProducerRecord<>(topic, hasKeys ? Integer.toString(number) : null, value.array());
            producers.get(number % producers.size()).send(record, (metadata, error) -> {
                exitOn(error);
                phase.acknowledged[number] = now();
                unacknowledged.countDown();
            });
        }
        unacknowledged.await();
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
                resumed.await();
                consumer.poll(POLL).forEach(record -> noteConsumed(ByteBuffer.wrap(record.value())));
            }
        } catch (InterruptedException error) {
            exitOn(error);
        }
    }

    private void noteConsumed(ByteBuffer value) {
        Phase phase = phases.get(value.getInt());
        int number = value.getInt();
        // An overloaded broker may make a group repeat records. The first arrival counts.
        synchronized (phase) {
            if (phase.consumed[number] == 0) {
                phase.consumed[number] = now();
                phase.unconsumed.countDown();
            } else if (!hasRepeated) {
                hasRepeated = true;
                System.err.println("records of " + topic + " have arrived more than once");
            }
        }
    }

    private void awaitConsumers() throws InterruptedException {
        for (Phase phase : phases) {
            phase.unconsumed.await();
        }
    }

    private void printTimes(int index) {
        Phase phase = phases.get(index);
        for (long[] times : List.of(phase.planned, phase.acknowledged, phase.consumed)) {
            System.out.println(Arrays.stream(times).mapToObj(Long::toString).collect(Collectors.joining(" ")));
        }
    }

    private void close() throws InterruptedException {
        isClosing = true;
        producers.forEach(KafkaProducer::close);
        for (Thread consumer : consumers) {
            consumer.join();
        }
    }

    private static long now() {
        return System.nanoTime() - ORIGIN;
    }

    private static void exitOn(Throwable error) {
        if (error != null) {
            error.printStackTrace();
            System.exit(1);
        }
    }
}
