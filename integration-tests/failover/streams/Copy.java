import java.io.IOException;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.processor.StreamPartitioner;
import org.apache.kafka.streams.processor.api.Processor;
import org.apache.kafka.streams.processor.api.ProcessorContext;
import org.apache.kafka.streams.processor.api.Record;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.Stores;

/**
 * Copies a topic exactly once with Kafka Streams, partition by partition, and adds to each value how many records of its
 * partition there were so far. `BOOTSTRAP GROUP INPUT OUTPUT REPLICAS STATE_FOLDER [NAME=VALUE...]`, with further settings at the
 * end. Ends with standard input.
 */
public final class Copy {
    private static final String COUNTS = "counts";

    private Copy() {}

    public static void main(String[] arguments) throws IOException {
        Properties settings = new Properties();
        settings.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, arguments[0]);
        settings.put(StreamsConfig.APPLICATION_ID_CONFIG, arguments[1]);
        settings.put(StreamsConfig.REPLICATION_FACTOR_CONFIG, arguments[4]);
        settings.put(StreamsConfig.STATE_DIR_CONFIG, arguments[5]);
        settings.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.EXACTLY_ONCE_V2);
        for (int index = 6; index < arguments.length; index++) {
            String[] setting = arguments[index].split("=", 2);
            settings.put(setting[0], setting[1]);
        }

        Topology topology = new Topology();
        topology.addSource("input", new StringDeserializer(), new StringDeserializer(), arguments[2]);
        topology.addProcessor("count", Count::new, "input");
        topology.addStateStore(
                Stores.keyValueStoreBuilder(Stores.persistentKeyValueStore(COUNTS), Serdes.String(), Serdes.Long()),
                "count");
        StreamPartitioner<String, String> same =
                (topic, key, value, partitions) -> Optional.of(Set.of(Integer.parseInt(key)));
        topology.addSink("output", arguments[3], new StringSerializer(), new StringSerializer(), same, "count");

        KafkaStreams streams = new KafkaStreams(topology, settings);
        streams.setUncaughtExceptionHandler(error -> {
            error.printStackTrace();
            return StreamThreadExceptionResponse.REPLACE_THREAD;
        });
        streams.start();
        while (System.in.read() >= 0) {}
        Runtime.getRuntime().halt(0);
    }

    private static final class Count implements Processor<String, String, String, String> {
        private ProcessorContext<String, String> context;
        private KeyValueStore<String, Long> counts;

        @Override
        public void init(ProcessorContext<String, String> context) {
            this.context = context;
            counts = context.getStateStore(COUNTS);
        }

        @Override
        public void process(Record<String, String> record) {
            String partition = Integer.toString(context.taskId().partition());
            Long before = counts.get(partition);
            long count = before == null ? 1 : before + 1;
            counts.put(partition, count);
            context.forward(record.withKey(partition).withValue(record.value() + " " + count));
        }
    }
}
