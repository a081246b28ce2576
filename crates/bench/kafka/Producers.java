import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Runs the producers of a topic. src/clients/traffic.rs describes the commands. */
public final class Producers {
    private static final int VALUE_BYTES = 1024;

    private final String topic;
    private final boolean hasKeys;
    private final List<KafkaProducer<String, byte[]>> producers = new ArrayList<>();
    /** For each command, the times at which its records were due. A flood has none. */
    private final List<long[]> phases = new ArrayList<>();
    /** A producer has copied the value when send() returns. */
    private final ByteBuffer value = ByteBuffer.allocate(VALUE_BYTES);

    private Producers(String bootstrap, String topic, int count, boolean hasKeys, String lingerMs) {
        this.topic = topic;
        this.hasKeys = hasKeys;
        new Random(0).nextBytes(value.array());

        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "acks", "all", "linger.ms", lingerMs);
        for (int index = 0; index < count; index++) {
            producers.add(new KafkaProducer<>(settings, new StringSerializer(), new ByteArraySerializer()));
        }
        producers.forEach(producer -> producer.partitionsFor(topic));
    }

    public static void main(String[] ignored) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> exitOn(error));

        Producers current = null;
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            switch (words[0]) {
                case "open" -> current = new Producers(
                    words[1], words[2], Integer.parseInt(words[3]), Boolean.parseBoolean(words[4]), words[5]);
                case "send" -> current.send(Integer.parseInt(words[1]), Integer.parseInt(words[2]));
                case "flood" -> System.out.println(current.flood(Long.parseLong(words[1])));
                case "times" -> System.out.println(Arrays.toString(current.phases.get(Integer.parseInt(words[1]))));
                case "close" -> current.producers.forEach(KafkaProducer::close);
                default -> throw new IllegalArgumentException("unknown command: " + line);
            }
            System.out.println("done");
        }
    }

    private void send(int count, int perSecond) {
        long[] times = new long[count];
        phases.add(times);

        long began = System.nanoTime();
        for (int number = 0; number < count; number++) {
            long planned = began + TimeUnit.SECONDS.toNanos(number) / perSecond;
            while (System.nanoTime() < planned) {
                LockSupport.parkNanos(planned - System.nanoTime());
            }

            times[number] = planned;
            sendRecord(number);
        }

        producers.forEach(KafkaProducer::flush);
    }

    private int flood(long milliseconds) {
        phases.add(new long[0]);

        long end = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(milliseconds);
        int count = 0;
        while (System.nanoTime() < end) {
            sendRecord(count++);
        }

        producers.forEach(KafkaProducer::flush);
        return count;
    }

    private void sendRecord(int number) {
        value.putInt(0, phases.size() - 1);
        value.putInt(Integer.BYTES, number);

        var record = new ProducerRecord<>(topic, hasKeys ? Integer.toString(number) : null, value.array());
        producers.get(number % producers.size()).send(record, (metadata, error) -> exitOn(error));
    }

    private static void exitOn(Throwable error) {
        if (error != null) {
            error.printStackTrace();
            System.exit(1);
        }
    }
}
