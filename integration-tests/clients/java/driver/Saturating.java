package driver;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.Semaphore;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;

/** Clients with one id that send or read as fast as the broker lets them. */
final class Saturating {
    private Saturating() {}

    static void play(Play play) throws Exception {
        Runnable client = play.text("role").equals("producer") ? () -> produce(play) : () -> consume(play);
        for (int i = 0; i < play.number("clients"); i++) {
            new Thread(client).start();
        }
        System.in.readAllBytes();
    }

    private static void produce(Play play) {
        KafkaProducer<String, String> producer = Clients.producer(play, "client.id", play.group);
        String value = "x".repeat(play.number("size"));
        Semaphore room = new Semaphore(100);
        while (true) {
            room.acquireUninterruptibly();
            producer.send(new ProducerRecord<>(play.topic, value), (metadata, error) -> {
                Events.fact(error == null ? "moved" : "failed", 1);
                room.release();
            });
        }
    }

    private static void consume(Play play) {
        KafkaConsumer<String, String> consumer =
            Clients.consumer(play, "client.id", play.group, "auto.offset.reset", "earliest");
        consumer.assign(List.of(new TopicPartition(play.topic, 0)));
        while (true) {
            consumer.poll(Duration.ofSeconds(1)).forEach(record -> Events.fact("moved", 1));
        }
    }
}
