package driver;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.Semaphore;
import java.util.function.BooleanSupplier;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;

final class Producing {
    private Producing() {}

    /** Sends `records` records with one of five keys, and as many without keys, with each codec. */
    static void callbacks(Play play) {
        int records = play.number("records");
        for (String codec : play.text("codecs").split(",")) {
            Events.part(codec);
            // Batches must have several records for compression to matter.
            try (KafkaProducer<String, String> producer =
                    Clients.producer(play, "compression.type", codec, "linger.ms", "5", "acks", "all")) {
                for (int i = 0; i < 2 * records; i++) {
                    String key = i < records ? "key-" + i % 5 : null;
                    ProducerRecord<String, String> record = new ProducerRecord<>(play.topic, key, codec + "-" + i);
                    producer.send(record, Clients.reporting(record));
                }
            }
        }
    }

    /** Sends records with keys, and leaves the choice of partitions to the client. */
    static void partitioning(Play play) {
        try (KafkaProducer<String, String> producer = Clients.producer(play)) {
            for (int i = 0; i < play.number("keys"); i++) {
                ProducerRecord<String, String> record = new ProducerRecord<>(play.topic, "key-" + i, "key-" + i);
                producer.send(record, Clients.reporting(record));
            }
        }
    }

    /** Sends small batches, with up to five requests in flight. */
    static void idempotent(Play play) {
        idempotent(play, "100");
    }

    /** Sends each record in its own batch. */
    static void inFlight(Play play) {
        idempotent(play, "0");
    }

    private static void idempotent(Play play, String batchSize) {
        try (KafkaProducer<String, String> producer = Clients.producer(
                play, "enable.idempotence", "true", "acks", "all", "batch.size", batchSize, "linger.ms", "0",
                "max.in.flight.requests.per.connection", "5")) {
            for (int i = 0; i < play.number("records"); i++) {
                ProducerRecord<String, String> record = new ProducerRecord<>(play.topic, 0, null, "value-" + i);
                producer.send(record, Clients.reporting(record));
            }
        }
    }

    /**
     * Sends to two partitions in turn until standard input ends. Without idempotence, only one request is in flight,
     * which preserves the order.
     */
    static void untilTold(Play play) throws InterruptedException {
        BooleanSupplier toldToEnd = Driver.toldToEnd();
        boolean isIdempotent = play.text("idempotent").equals("true");
        Semaphore unanswered = new Semaphore(100);
        try (KafkaProducer<String, String> producer = Clients.producer(
                play, "enable.idempotence", String.valueOf(isIdempotent), "acks", "all", "batch.size", "1000",
                "max.in.flight.requests.per.connection", isIdempotent ? "5" : "1", "reconnect.backoff.max.ms", "200")) {
            for (int i = 0; !toldToEnd.getAsBoolean(); i++) {
                ProducerRecord<String, String> record =
                        new ProducerRecord<>(play.topic, i % 2, null, String.valueOf(i));
                Callback reporting = Clients.reporting(record);
                unanswered.acquire();
                producer.send(record, (metadata, error) -> {
                    unanswered.release();
                    reporting.onCompletion(metadata, error);
                });
            }
        }
    }

    /** Sends the value of each line of standard input to the partitions that follow it. */
    static void asTold(Play play) throws IOException {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (KafkaProducer<String, String> producer = Clients.producer(
                play, "enable.idempotence", "true", "acks", "all", "batch.size", "512", "linger.ms", "50")) {
            for (String line = input.readLine(); line != null; line = input.readLine()) {
                String[] words = line.split(" ");
                for (int i = 1; i < words.length; i++) {
                    ProducerRecord<String, String> record =
                            new ProducerRecord<>(play.topic, Integer.valueOf(words[i]), null, words[0]);
                    producer.send(record, Clients.reporting(record));
                }
            }
        }
    }
}
