import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Sends records to all partitions of a topic in turn at a constant rate, and reads the topic in a group, with the
 * client's default settings. `BOOTSTRAP TOPIC GROUP PARTITIONS RECORDS_PER_SECOND [TRANSACTIONAL_ID]`. With an id, another
 * producer sends a record to each partition in every transaction, and aborts some transactions.
 *
 * <p>Prints a line for each acknowledgement, delivery and error, with fields separated by tabs. The records of a transaction
 * are acknowledged once it is committed. Times are microseconds since 1970. A line `rest` on standard input stops the producers
 * until the line `go on`; once all its records are acknowledged, each prints `resting` and its name. The program ends with
 * standard input.
 */
public final class Load {
    private static final PrintStream OUTPUT = System.out;
    private static final String PLAIN = "java";
    private static final String TRANSACTIONAL = "transactional";
    private static final long BETWEEN_TRANSACTIONS_NANOS = 50_000_000;
    /** One transaction of so many is aborted, and then repeated. */
    private static final int ABORTED = 4;

    private static volatile boolean isResting;

    private Load() {}

    public static void main(String[] arguments) {
        String bootstrap = arguments[0];
        String topic = arguments[1];
        String group = arguments[2];
        int partitions = Integer.parseInt(arguments[3]);
        long intervalNanos = 1_000_000_000L / Integer.parseInt(arguments[4]);
        start("consumer", () -> consume(bootstrap, topic, group));
        start("producer", () -> produce(bootstrap, topic, partitions, intervalNanos));
        if (arguments.length > 5) {
            start("transactional producer", () -> produceInTransactions(bootstrap, topic, partitions, arguments[5]));
        }
        obey();
        // Closing the clients could take minutes while brokers are away.
        Runtime.getRuntime().halt(0);
    }

    private static void start(String name, Runnable work) {
        Thread thread = new Thread(() -> {
            try {
                work.run();
            } catch (RuntimeException error) {
                print("failed", name + ": " + error + (error.getCause() == null ? "" : ", because of " + error.getCause()));
            }
        }, name);
        thread.setDaemon(true);
        thread.start();
    }

    private static void obey() {
        try (BufferedReader input = new BufferedReader(new InputStreamReader(System.in))) {
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                isResting = line.equals("rest");
            }
        } catch (IOException error) {
            print("failed", "standard input: " + error);
        }
    }

    private static void produce(String bootstrap, String topic, int partitions, long intervalNanos) {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", bootstrap);
        KafkaProducer<String, String> producer =
                new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        long next = System.nanoTime();
        for (long sent = 0; ; sent++) {
            if (isResting) {
                producer.flush();
                rest(PLAIN);
                next = System.nanoTime();
            }
            String value = sent / partitions + " " + PLAIN + " " + now();
            producer.send(new ProducerRecord<>(topic, (int) (sent % partitions), null, value), (metadata, error) -> {
                if (error == null) {
                    print("acknowledged", metadata.partition(), metadata.offset(), value, now());
                } else {
                    print("failed", "producer: " + error);
                }
            });
            next += intervalNanos;
            for (long left = next - System.nanoTime(); left > 0; left = next - System.nanoTime()) {
                LockSupport.parkNanos(left);
            }
        }
    }

    private static void rest(String producer) {
        print("resting", producer);
        while (isResting) {
            LockSupport.parkNanos(1_000_000);
        }
    }

    private static void produceInTransactions(String bootstrap, String topic, int partitions, String id) {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", bootstrap);
        settings.put("transactional.id", id);
        KafkaProducer<String, String> producer =
                new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        patiently(producer::initTransactions);
        for (long number = 0; ; number++) {
            if (isResting) {
                rest(TRANSACTIONAL);
            }
            String value = number + " " + TRANSACTIONAL + " " + now();
            if (number % ABORTED == 0) {
                transact(producer, topic, partitions, value, false);
            }
            while (!transact(producer, topic, partitions, value, true)) {}
            LockSupport.parkNanos(BETWEEN_TRANSACTIONS_NANOS);
        }
    }

    /** Sends the value to all partitions in a transaction, and returns whether that was committed. */
    private static boolean transact(
            KafkaProducer<String, String> producer, String topic, int partitions, String value, boolean commits) {
        List<RecordMetadata> sent = Collections.synchronizedList(new ArrayList<>());
        try {
            producer.beginTransaction();
            for (int partition = 0; partition < partitions; partition++) {
                producer.send(new ProducerRecord<>(topic, partition, null, value), (metadata, error) -> sent.add(metadata));
            }
            producer.flush();
            if (commits) {
                patiently(producer::commitTransaction);
                sent.forEach(record -> print("acknowledged", record.partition(), record.offset(), value, now()));
                return true;
            }
        } catch (KafkaException error) {
            // Most errors only end the transaction. After the others, it cannot be aborted either.
        }
        patiently(producer::abortTransaction);
        return false;
    }

    /** Repeats a step of a transaction that takes longer than the client waits, as its documentation demands. */
    private static void patiently(Runnable step) {
        while (true) {
            try {
                step.run();
                return;
            } catch (TimeoutException error) {
                // The client continues where it was.
            }
        }
    }

    private static void consume(String bootstrap, String topic, String group) {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", bootstrap);
        settings.put("group.id", group);
        // The topic has records before the group has members.
        settings.put("auto.offset.reset", "earliest");
        KafkaConsumer<String, String> consumer =
                new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(Collections.singletonList(topic));
        while (true) {
            for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(100))) {
                print("delivered", record.partition(), record.offset(), record.value(), now());
            }
        }
    }

    private static long now() {
        return ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
    }

    private static synchronized void print(Object... fields) {
        StringBuilder line = new StringBuilder();
        for (Object field : fields) {
            line.append(line.length() == 0 ? "" : "\t").append(String.valueOf(field).replaceAll("\\s", " "));
        }
        OUTPUT.println(line);
        OUTPUT.flush();
    }
}
