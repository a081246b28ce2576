package driver;

import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Properties;
import java.util.Set;
import java.util.function.BooleanSupplier;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A member of a share group that runs until standard input ends. */
final class ShareWorker {
    private ShareWorker() {}

    static void play(Play play) throws InterruptedException {
        BooleanSupplier toldToEnd = Driver.toldToEnd();
        Properties settings = Clients.properties(
                play, "group.id", play.group, "share.acknowledgement.mode", "explicit",
                "metadata.max.age.ms", "1000", "reconnect.backoff.max.ms", "200");
        boolean holds = Boolean.parseBoolean(play.text("holds"));
        long workMs = Long.parseLong(play.text("work_ms"));
        try (KafkaShareConsumer<String, String> consumer =
                new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(play.topic));
            while (!toldToEnd.getAsBoolean()) {
                ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(100));
                records.forEach(Events::received);
                if (records.isEmpty()) {
                    continue;
                }
                while (holds && !toldToEnd.getAsBoolean()) {
                    Thread.sleep(100);
                }
                Thread.sleep(workMs * countAccepted(records));
                acknowledge(consumer, records);
            }
        }
    }

    private static long countAccepted(ConsumerRecords<String, String> records) {
        long count = 0;
        for (ConsumerRecord<String, String> record : records) {
            count += type(record) == AcknowledgeType.ACCEPT ? 1 : 0;
        }
        return count;
    }

    private static void acknowledge(KafkaShareConsumer<String, String> consumer, ConsumerRecords<String, String> records) {
        records.forEach(record -> consumer.acknowledge(record, type(record)));
        Set<Integer> confirmed = new HashSet<>();
        consumer.commitSync().forEach((partition, error) -> {
            if (error.isEmpty()) {
                confirmed.add(partition.partition());
            }
        });
        for (ConsumerRecord<String, String> record : records) {
            if (confirmed.contains(record.partition()) && type(record) != AcknowledgeType.RELEASE) {
                Events.committed(record.partition(), record.offset());
            }
        }
    }

    private static AcknowledgeType type(ConsumerRecord<String, String> record) {
        if (record.value().equals("reject")) {
            return AcknowledgeType.REJECT;
        }
        boolean failsForNow = record.value().equals("twice") && record.deliveryCount().orElseThrow() <= 2;
        return failsForNow || record.value().equals("release") ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
    }
}
