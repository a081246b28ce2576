package dohle.conformance;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** The section about Kafka's command-line tools. */
final class ToolsSection {
    /** Matches a line of the table in {@code kafka_tools.rs}. */
    private static final Pattern TOOL = Pattern.compile("\\(\\s*\"(kafka-[a-z0-9-]+)\",\\s+\"([\\w.]+)\",?\\s*\\)");
    /** The test classes in {@code kafka-tools} that are not named after the main class of their tool. */
    private static final Map<String, String> OTHER_NAMES = Map.of(
        "ConsumerGroupCommand", "^(Delete|Describe|List)ConsumerGroups?Test$"
            + "|^ResetConsumerGroupOffsetTest$|^DeleteOffsetsConsumerGroupCommandIntegrationTest$",
        "ConfigCommand", "^ConfigCommandIntegrationTest$|^UserScramCredentialsCommandTest$");

    private ToolsSection() {}

    /** @param suite the folder {@code integration-tests} */
    static String text(Path suite, Standing standing) throws IOException {
        SortedMap<String, String> tools = new TreeMap<>();
        Matcher lines = TOOL.matcher(Files.readString(suite.resolve("src/kafka_tools.rs")));
        while (lines.find()) {
            tools.put(lines.group(1), lines.group(2).substring(lines.group(2).lastIndexOf('.') + 1));
        }
        if (tools.isEmpty()) {
            throw new IOException("no table of tools in src/kafka_tools.rs");
        }
        String tests = tests(suite);
        StringBuilder text = new StringBuilder("""
            ## Console tools

            The published command-line tools of Apache Kafka 4.4.0. *Tested*: the project's own tests run the tool
            against a broker in CI. The counts are those of the tool's integration tests in `kafka-tools`.

            | Tool | Tested | Pass on Kafka | Pass on Dohle |
            | --- | :-: | --: | --: |
            """);
        tools.forEach((tool, main) -> {
            boolean played = tests.contains("\"" + tool + "\"") || tests.contains("\n" + tool + " ");
            List<Standing.Count> own = standing.classes("tools").entrySet().stream()
                .filter(entry -> Pattern.compile(OTHER_NAMES.getOrDefault(main, "^" + main + "Test$"))
                    .matcher(entry.getKey()).find())
                .map(Map.Entry::getValue).toList();
            text.append(String.format("| `%s` | %s | %s | %s |%n", tool, played ? "yes" : "no",
                own.isEmpty() ? "" : own.stream().mapToInt(Standing.Count::onKafka).sum(),
                own.isEmpty() ? "" : own.stream().mapToInt(Standing.Count::onDohle).sum()));
        });
        return text.toString();
    }

    /** The source code of the project's own tests, and their lists of calls. */
    private static String tests(Path suite) throws IOException {
        try (Stream<Path> files = Files.walk(suite.resolve("tests/suite"))) {
            return files.sorted().filter(file -> file.toString().matches(".*\\.(rs|txt)")).map(file -> {
                try {
                    return Files.readString(file);
                } catch (IOException error) {
                    throw new java.io.UncheckedIOException(error);
                }
            }).collect(Collectors.joining());
        }
    }
}
