import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.SchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.RestService;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.SchemaReference;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.exceptions.RestClientException;

/** Administers the empty schema registry at the address in the argument with Confluent's client, and fails at a wrong answer. */
public final class RegistryAdministration {
    private static final String USERS = "users-value";
    private static final String TEAMS = "teams-value";
    private static final AvroSchema FIRST = user("");
    private static final AvroSchema SECOND = user(", {'name': 'age', 'type': 'int', 'default': 0}");
    /** It cannot read the others, but they can read it. */
    private static final AvroSchema BREAKING = user(", {'name': 'email', 'type': 'string'}");

    private final RestService rest;

    private interface Request {
        void send() throws IOException, RestClientException;
    }

    private RegistryAdministration(String url) {
        rest = new RestService(url);
    }

    public static void main(String[] arguments) throws IOException, RestClientException {
        RegistryAdministration administration = new RegistryAdministration(arguments[0]);
        administration.registerAndLookUp();
        administration.askForWhatIsMissing();
        administration.changeLevels();
        administration.changeModes();
        administration.refer();
        administration.delete();
        administration.importSchema();
    }

    /** A client with empty caches, so that the registry answers each call. */
    private SchemaRegistryClient client() {
        return new CachedSchemaRegistryClient(rest, 10);
    }

    private void registerAndLookUp() throws IOException, RestClientException {
        int id = client().register(USERS, FIRST);
        int secondId = client().register(USERS, SECOND);
        expect(true, secondId > id);
        expect(id, client().register(USERS, FIRST));
        expect(id, client().getId(USERS, FIRST));
        expect(2, client().getVersion(USERS, SECOND, true));
        expect(FIRST.canonicalString(), client().getSchemaById(id).canonicalString());
        expect(SECOND.canonicalString(), client().getLatestSchemaMetadata(USERS).getSchema());
        expect(id, client().getSchemaMetadata(USERS, 1).getId());
        expect(List.of(1, 2), client().getAllVersions(USERS));
        expect(List.of(USERS), client().getAllSubjects());
        expect(List.of(), client().getAllSubjectsByPrefix("teams"));
        expect(List.of(USERS), client().getAllSubjectsById(id));
        expect(2, client().getAllVersionsById(secondId).iterator().next().getVersion());
        expect(1, client().getSchemas("users", false, true).size());
    }

    private void askForWhatIsMissing() throws IOException {
        expectError(40401, () -> client().getAllVersions("missing"));
        expectError(40402, () -> client().getSchemaMetadata(USERS, 9));
        expectError(40403, () -> client().getSchemaById(999));
        expectError(40403, () -> client().getId(USERS, BREAKING));
        expectError(42201, () -> rest.registerSchema("{\"type\": \"nothing\"}", USERS));
        expectError(42202, () -> client().getSchemaMetadata(USERS, 0));
    }

    private void changeLevels() throws IOException, RestClientException {
        expect("BACKWARD", client().getCompatibility(null));
        expectError(40408, () -> client().getCompatibility(USERS));
        expect(false, client().testCompatibility(USERS, BREAKING));
        expect(true, client().testCompatibilityVerbose(USERS, BREAKING).toString().contains("email"));
        expectError(409, () -> client().register(USERS, BREAKING));
        expectError(42203, () -> client().updateCompatibility(USERS, "SIDEWAYS"));

        expect("FORWARD", client().updateCompatibility(USERS, "FORWARD"));
        expect("FULL_TRANSITIVE", client().updateCompatibility(null, "FULL_TRANSITIVE"));
        expect("FORWARD", client().getCompatibility(USERS));
        expect(true, client().testCompatibility(USERS, BREAKING));
        client().deleteCompatibility(USERS);
        expect(false, client().testCompatibility(USERS, BREAKING));
        client().deleteCompatibility(null);
        expect("BACKWARD", client().getCompatibility(null));
    }

    private void changeModes() throws IOException, RestClientException {
        expect("READWRITE", client().getMode());
        expectError(40409, () -> client().getMode(USERS));
        expectError(42204, () -> client().setMode("SIDEWAYS"));
        expect("READONLY", client().setMode("READONLY", USERS));
        expect("READONLY", client().getMode(USERS));
        expectError(42205, () -> client().deleteSubject(USERS));
        client().deleteMode(USERS);
        expect("READONLY", client().setMode("READONLY"));
        expectError(42205, () -> client().register(TEAMS, FIRST));
        expect("READWRITE", client().setMode("READWRITE"));
    }

    private void refer() throws IOException, RestClientException {
        String text = json("{'type': 'record', 'name': 'Team', 'fields': [{'name': 'lead', 'type': 'shop.User'}]}");
        List<SchemaReference> references = List.of(new SchemaReference("shop.User", USERS, 1));
        AvroSchema team = new AvroSchema(text, references, Map.of("shop.User", FIRST.canonicalString()), null);
        int id = client().register(TEAMS, team);
        expect(team.rawSchema(), client().getSchemaById(id).rawSchema());
        expect(List.of(id), rest.getReferencedBy(USERS, 1));
        expectError(42206, () -> client().deleteSchemaVersion(USERS, "1"));
        expect(List.of(1), client().deleteSubject(TEAMS));
        expect(List.of(1), client().deleteSubject(TEAMS, true));
    }

    private void delete() throws IOException, RestClientException {
        int id = client().getId(USERS, SECOND);
        expectError(40407, () -> client().deleteSchemaVersion(USERS, "2", true));
        expect(2, client().deleteSchemaVersion(USERS, "2"));
        expectError(40406, () -> client().deleteSchemaVersion(USERS, "2"));
        expect(List.of(1), client().getAllVersions(USERS));
        expect(List.of(1, 2), client().getAllVersions(USERS, true));
        expect(SECOND.canonicalString(), client().getSchemaById(id).canonicalString());
        expect(2, client().deleteSchemaVersion(USERS, "2", true));
        expectError(40403, () -> client().getSchemaById(id));

        expectError(40405, () -> client().deleteSubject(USERS, true));
        expect(List.of(1), client().deleteSubject(USERS));
        expectError(40404, () -> client().deleteSubject(USERS));
        expect(List.of(), client().getAllSubjects());
        expect(List.of(USERS), client().getAllSubjects(true));
        expect(List.of(1), client().deleteSubject(USERS, true));
        expectError(40401, () -> client().deleteSubject(USERS));
    }

    private void importSchema() throws IOException, RestClientException {
        String subject = "imported-value";
        expectError(42205, () -> client().register(subject, FIRST, 7, 500));
        expect("IMPORT", client().setMode("IMPORT", subject));
        expect(500, client().register(subject, FIRST, 7, 500));
        expectError(42205, () -> client().register(subject, SECOND, 8, 500));
        expect(500, client().getSchemaMetadata(subject, 7).getId());
        client().deleteMode(subject);
        expectError(42205, () -> client().setMode("IMPORT", subject));
        expect("IMPORT", client().setMode("IMPORT", subject, true));
        expect(true, client().register("later-value", SECOND) > 500);
    }

    private static AvroSchema user(String moreFields) {
        String fields = "{'name': 'name', 'type': 'string'}" + moreFields;
        return new AvroSchema(json("{'type': 'record', 'name': 'User', 'namespace': 'shop', 'fields': [" + fields + "]}"));
    }

    private static String json(String withApostrophes) {
        return withApostrophes.replace('\'', '"');
    }

    private static void expect(Object expected, Object found) {
        if (!Objects.equals(expected, found)) {
            throw new AssertionError("expected " + expected + ", but found " + found);
        }
    }

    private static void expectError(int code, Request request) throws IOException {
        try {
            request.send();
        } catch (RestClientException error) {
            int status = code < 1000 ? code : code / 100;
            if (error.getErrorCode() != code || error.getStatus() != status) {
                throw new AssertionError("expected the error " + code, error);
            }
            return;
        }
        throw new AssertionError("expected the error " + code + ", but the request has succeeded");
    }
}
