import java.io.PrintWriter;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.metadata.MetadataRecordSerde;
import org.apache.kafka.shell.command.Commands;
import org.apache.kafka.shell.node.RootShellNode;
import org.apache.kafka.shell.state.MetadataShellState;

/**
 * Runs a command of Kafka's metadata shell: `--snapshot FILE COMMAND...`.
 *
 * <p>The shell's own main class loads the file in two threads, and sometimes waits forever if the last batch is a snapshot's footer.
 */
public final class SnapshotShell {
    public static void main(String[] arguments) throws Exception {
        MetadataDelta delta = new MetadataDelta.Builder().build();
        for (var batch : MemoryRecords.readableRecords(ByteBuffer.wrap(Files.readAllBytes(Path.of(arguments[1])))).batches()) {
            if (!batch.isControlBatch()) {
                batch.forEach(it -> delta.replay(
                    MetadataRecordSerde.INSTANCE.read(new ByteBufferAccessor(it.value()), it.valueSize()).message()));
            }
        }
        MetadataShellState state = new MetadataShellState();
        state.setRoot(new RootShellNode(delta.apply(MetadataProvenance.EMPTY)));
        PrintWriter out = new PrintWriter(System.out);
        new Commands(false).parseCommand(List.of(arguments).subList(2, arguments.length)).run(Optional.empty(), out, state);
        out.flush();
    }
}
