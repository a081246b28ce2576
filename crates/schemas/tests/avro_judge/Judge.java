import java.io.BufferedReader;
import java.io.IOException;
import java.io.PrintWriter;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;

/**
 * Asks Confluent's classes about pairs of schemas. The arguments are the files of the questions and of the answers.
 *
 * <p>A question is a line with two schemas and their references. Its answer has the canonical and the normalised text
 * of each, and whether each reads the other. Tabs separate the columns, and "!" begins the message of an exception.
 */
public final class Judge {
    private Judge() {}

    public static void main(String[] arguments) throws IOException {
        try (BufferedReader questions = Files.newBufferedReader(Path.of(arguments[0]));
                PrintWriter answers = new PrintWriter(Files.newBufferedWriter(Path.of(arguments[1])))) {
            questions.lines().forEach(line -> answers.println(answer(line.split("\t"))));
        }
    }

    private static String answer(String[] texts) {
        Map<String, String> references = new LinkedHashMap<>();
        for (int index = 2; index < texts.length; index++) {
            references.put("reference" + index, texts[index]);
        }
        Supplier<AvroSchema> first = () -> new AvroSchema(texts[0], List.of(), references, null, true);
        Supplier<AvroSchema> second = () -> new AvroSchema(texts[1], List.of(), references, null, true);
        return String.join(
                "\t",
                attempt(() -> first.get().canonicalString()),
                attempt(() -> first.get().normalize().canonicalString()),
                attempt(() -> second.get().canonicalString()),
                attempt(() -> second.get().normalize().canonicalString()),
                attempt(() -> first.get().isBackwardCompatible(second.get()).isEmpty()),
                attempt(() -> second.get().isBackwardCompatible(first.get()).isEmpty()));
    }

    private static String attempt(Supplier<Object> question) {
        try {
            return question.get().toString();
        } catch (RuntimeException exception) {
            return "!" + exception.toString().replaceAll("\\s", " ");
        }
    }
}
