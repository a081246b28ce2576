package dohle.conformance;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.dataformat.yaml.YAMLMapper;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The section about client families: which scenarios of the project's own tests each of them plays. */
final class ClientsSection {
    /** Matches an entry of the table in {@code families.rs}. */
    private static final Pattern FAMILY = Pattern.compile("^\\s+\\(\\s*\"([a-z0-9.-]+)\",\\s+[A-Z]\\w+\\(", Pattern.MULTILINE);

    private ClientsSection() {}

    /** @param suite the folder {@code integration-tests} */
    static String text(Path suite) throws IOException {
        List<String> families = families(suite);
        JsonNode scenarios = new YAMLMapper().readTree(suite.resolve("scenarios.yaml").toFile());
        StringBuilder text = new StringBuilder("""
            ## Client families

            In CI, the project's own tests play these scenarios with each client library. All of them also pass over
            `SASL_SSL` with SCRAM and over mutual TLS, with ACLs: `make test FILTER="::secured-by --include-ignored"`.

            """);
        text.append("| Scenario | ").append(String.join(" | ", families)).append(" |\n| --- |")
            .append(" :-: |".repeat(families.size())).append('\n');
        for (JsonNode scenario : scenarios) {
            text.append(String.format(
                "| `%s`: %s |", scenario.get("id").asText(), scenario.get("about").asText().strip()));
            for (String family : families) {
                text.append(' ').append(mark(scenario, family)).append(" |");
            }
            text.append('\n');
        }
        text.append("""

            With `yes`, the client passes. With `n/a`, it lacks what the scenario needs, and with `partly` it lacks the parts
            that are in parentheses below. With `skipped`, it has the feature, but is not tested. These are the reasons:

            """);
        for (String family : families) {
            notes(family, scenarios).forEach((reason, what) ->
                text.append(String.format("- %s, %s: %s%n", family, String.join(", ", what), reason)));
        }
        return text.append('\n').toString();
    }

    private static String mark(JsonNode scenario, String family) {
        JsonNode reason = scenario.path("not_for").path(family);
        if (!reason.isMissingNode()) {
            return reason.asText().startsWith("skipped") ? "skipped" : "n/a";
        }
        return scenario.path("leaves_out").has(family) ? "partly" : "yes";
    }

    /** The scenarios that a family cannot play completely, by reason. */
    private static Map<String, List<String>> notes(String family, JsonNode scenarios) {
        Map<String, List<String>> notes = new LinkedHashMap<>();
        for (JsonNode scenario : scenarios) {
            String id = "`" + scenario.get("id").asText() + "`";
            JsonNode not = scenario.path("not_for").path(family);
            if (!not.isMissingNode()) {
                notes.computeIfAbsent(not.asText().strip(), any -> new ArrayList<>()).add(id);
            }
            Map<String, List<String>> parts = new LinkedHashMap<>();
            scenario.path("leaves_out").path(family).properties().forEach(part ->
                parts.computeIfAbsent(part.getValue().asText().strip(), any -> new ArrayList<>())
                    .add("`" + part.getKey() + "`"));
            parts.forEach((reason, names) -> notes.computeIfAbsent(reason, any -> new ArrayList<>())
                .add(id + " (" + String.join(", ", names) + ")"));
        }
        return notes;
    }

    private static List<String> families(Path suite) throws IOException {
        List<String> families = new ArrayList<>();
        Matcher lines = FAMILY.matcher(Files.readString(suite.resolve("src/families.rs")));
        while (lines.find()) {
            families.add(lines.group(1));
        }
        if (families.isEmpty()) {
            throw new IOException("no table of families in src/families.rs");
        }
        return families;
    }
}
