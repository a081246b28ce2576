import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Runs applications, each with a producer and a consumer group. src/clients/applications.rs describes the commands. */
public final class Applications {
    private static final Duration POLL = Duration.ofMillis(500);
    private static volatile boolean isClosing;

    public static void main(String[] ignored) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> exitOn(error));
        var producers = new HashMap<String, KafkaProducer<String, byte[]>>();
        var consumers = new ArrayList<Thread>();
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split("\t");
            switch (words[0]) {
                case "open" -> {
                    Map<String, Object> settings = Map.of("bootstrap.servers", words[2], "security.protocol", "SSL",
                        "ssl.truststore.type", "PEM", "ssl.truststore.location", words[3], "group.id", words[1], "linger.ms", "0");
                    var topics = List.of(words[4].split(","));
                    var producer = new KafkaProducer<>(settings, new StringSerializer(), new ByteArraySerializer());
                    topics.forEach(producer::partitionsFor);
                    producers.put(words[1], producer);
                    var consumer = new Thread(() -> consume(settings, topics));
                    consumer.setDaemon(true);
                    consumer.start();
                    consumers.add(consumer);
                }
                case "send" -> {
                    var value = new byte[Integer.parseInt(words[5])];
                    var record = new ProducerRecord<>(words[2], Integer.valueOf(words[3]), words[4], value);
                    producers.get(words[1]).send(record, (metadata, error) -> exitOn(error));
                }
                case "close" -> {
                    isClosing = true;
                    producers.values().forEach(KafkaProducer::close);
                    for (Thread consumer : consumers) {
                        consumer.join();
                    }
                    producers.clear();
                    consumers.clear();
                    isClosing = false;
                    System.out.println("closed");
                }
                default -> throw new IllegalArgumentException("unknown command: " + line);
            }
        }
    }

    private static void consume(Map<String, Object> settings, List<String> topics) {
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(topics);
            while (consumer.assignment().isEmpty()) {
                consumer.poll(POLL);
            }
            consumer.assignment().forEach(consumer::position);
            System.out.println("ready");
            while (!isClosing) {
                for (var record : consumer.poll(POLL)) {
                    System.out.println(record.key() + "\t" + ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now()));
                }
            }
        }
    }

    private static void exitOn(Throwable error) {
        if (error != null) {
            error.printStackTrace();
            System.exit(1);
        }
    }
}
