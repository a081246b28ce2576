// Administers the empty schema registry at the address in the argument with franz-go, and fails at a wrong answer.
package main

import (
	"context"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/sr"
)

const (
	users  = "users-value"
	teams  = "teams-value"
	latest = -1
)

var (
	plain       = context.Background()
	withDeleted = sr.WithParams(plain, sr.ShowDeleted)

	first    = user("string name = 1;")
	second   = user("string name = 1; map<string, int32> scores = 2;")
	breaking = user("int64 name = 1;")
)

// Java's client has only Avro, so this one mostly takes Protobuf, which it sends as text.
func user(fields string) sr.Schema {
	return sr.Schema{Type: sr.TypeProtobuf, Schema: `syntax = "proto3"; package shop; message User {` + fields + `}`}
}

func main() {
	client := must(sr.NewClient(sr.URLs(os.Args[1]), sr.HTTPClient(&http.Client{Timeout: time.Minute})))
	registerAndLookUp(client)
	askForWhatIsMissing(client)
	changeLevels(client)
	changeModes(client)
	refer(client)
	deleteBothWays(client)
	importSchema(client)
}

func registerAndLookUp(client *sr.Client) {
	expect(3, len(must(client.SupportedTypes(plain))))
	one := must(client.CreateSchema(plain, users, first))
	two := must(client.CreateSchema(plain, users, second))
	expect(true, two.ID > one.ID)
	expect(one, must(client.CreateSchema(plain, users, first)))
	expect(one, must(client.LookupSchema(plain, users, first)))
	expect(two, must(client.LookupSchema(plain, users, two.Schema)))
	expect(two, must(client.SchemaByVersion(plain, users, latest)))
	expect(one.Schema, must(client.SchemaByID(plain, one.ID)))
	expect(one.Schema.Schema, must(client.SchemaTextByID(plain, one.ID)))
	expect(two.Schema.Schema, must(client.SchemaTextByVersion(plain, users, 2)))
	expect(one.Schema, must(client.SchemaByGUID(plain, one.GUID)).Schema)
	expect([]int{1, 2}, must(client.SubjectVersions(plain, users)))
	expect([]string{users}, must(client.Subjects(plain)))
	expect([]string{users}, must(client.SubjectsByID(plain, one.ID)))
	expect([]sr.SubjectVersion{{Subject: users, Version: 2}}, must(client.SchemaVersionsByID(plain, two.ID)))
	expect([]sr.SubjectSchema{one, two}, must(client.AllSchemas(plain)))
	expect([]sr.SubjectSchema{two}, must(client.AllSchemas(sr.WithParams(plain, sr.LatestOnly))))
	expect([]string{"."}, must(client.Contexts(plain)))
}

func askForWhatIsMissing(client *sr.Client) {
	expectError(40401, errorOf(client.SubjectVersions(plain, "missing")))
	expectError(40402, errorOf(client.SchemaByVersion(plain, users, 9)))
	expectError(40403, errorOf(client.SchemaByID(plain, 999)))
	expectError(40403, errorOf(client.LookupSchema(plain, users, breaking)))
	expectError(42201, errorOf(client.CreateSchema(plain, users, user("Nothing name = 1;"))))
	expectError(42202, errorOf(client.SchemaByVersion(plain, users, 0)))
}

func changeLevels(client *sr.Client) {
	expect(sr.CompatBackward, must(level(client.Compatibility(plain))))
	expectError(40408, errorOf(level(client.Compatibility(plain, users))))
	verdict := must(client.CheckCompatibility(sr.WithParams(plain, sr.Verbose), users, latest, breaking))
	expect(false, verdict.Is)
	expect(true, strings.Contains(strings.Join(verdict.Messages, " "), "name"))
	expectError(409, errorOf(client.CreateSchema(plain, users, breaking)))

	expect(sr.CompatNone, must(level(client.SetCompatibility(plain, sr.SetCompatibility{Level: sr.CompatNone}, users))))
	expect(sr.CompatFull, must(level(client.SetCompatibility(plain, sr.SetCompatibility{Level: sr.CompatFull}))))
	expect(sr.CompatNone, must(level(client.Compatibility(plain, users))))
	expect(true, must(client.CheckCompatibility(plain, users, latest, breaking)).Is)
	must(level(client.ResetCompatibility(plain, users)))
	expect(sr.CompatFull, must(level(client.Compatibility(sr.WithParams(plain, sr.DefaultToGlobal), users))))
	must(level(client.ResetCompatibility(plain)))
	expect(sr.CompatBackward, must(level(client.Compatibility(plain))))
}

func changeModes(client *sr.Client) {
	expect(sr.ModeReadWrite, must(mode(client.Mode(plain))))
	expectError(40409, errorOf(mode(client.Mode(plain, users))))
	expect(sr.ModeReadOnly, must(mode(client.SetMode(plain, sr.ModeReadOnly, users))))
	expect(sr.ModeReadOnly, must(mode(client.Mode(plain, users))))
	expectError(42205, errorOf(client.DeleteSubject(plain, users, sr.SoftDelete)))
	must(mode(client.ResetMode(plain, users)))
	expect(sr.ModeReadOnly, must(mode(client.SetMode(plain, sr.ModeReadOnly))))
	expectError(42205, errorOf(client.CreateSchema(plain, teams, first)))
	expect(sr.ModeReadWrite, must(mode(client.SetMode(plain, sr.ModeReadWrite))))
}

func refer(client *sr.Client) {
	team := must(client.CreateSchema(plain, teams, sr.Schema{
		Type:       sr.TypeProtobuf,
		Schema:     `syntax = "proto3"; import "user.proto"; message Team { shop.User lead = 1; }`,
		References: []sr.SchemaReference{{Name: "user.proto", Subject: users, Version: 1}},
	}))
	expect(1, len(team.References))
	expect([]sr.SubjectSchema{team}, must(client.SchemaReferences(plain, users, 1)))
	expectError(42206, client.DeleteSchema(plain, users, 1, sr.SoftDelete))
	expect([]int{1}, must(client.DeleteSubject(plain, teams, sr.SoftDelete)))
	expect([]int{1}, must(client.DeleteSubject(plain, teams, sr.HardDelete)))
}

func deleteBothWays(client *sr.Client) {
	two := must(client.LookupSchema(plain, users, second))
	expectError(40407, client.DeleteSchema(plain, users, 2, sr.HardDelete))
	check(client.DeleteSchema(plain, users, 2, sr.SoftDelete))
	expectError(40406, client.DeleteSchema(plain, users, 2, sr.SoftDelete))
	expect([]int{1}, must(client.SubjectVersions(plain, users)))
	expect([]int{1, 2}, must(client.SubjectVersions(withDeleted, users)))
	expect(two.Schema, must(client.SchemaByID(plain, two.ID)))
	check(client.DeleteSchema(plain, users, 2, sr.HardDelete))
	expectError(40403, errorOf(client.SchemaByID(plain, two.ID)))

	expectError(40405, errorOf(client.DeleteSubject(plain, users, sr.HardDelete)))
	expect([]int{1}, must(client.DeleteSubject(plain, users, sr.SoftDelete)))
	expectError(40404, errorOf(client.DeleteSubject(plain, users, sr.SoftDelete)))
	expect([]string{}, must(client.Subjects(plain)))
	expect([]string{users}, must(client.Subjects(withDeleted)))
	expect([]int{1}, must(client.DeleteSubject(plain, users, sr.HardDelete)))
	expectError(40401, errorOf(client.DeleteSubject(plain, users, sr.SoftDelete)))
}

func importSchema(client *sr.Client) {
	const subject = "imported-value"
	text := sr.Schema{Type: sr.TypeJSON, Schema: `{"type":"string"}`}
	expectError(42205, errorOf(client.CreateSchemaWithIDAndVersion(plain, subject, text, 500, 7)))
	expect(sr.ModeImport, must(mode(client.SetMode(plain, sr.ModeImport, subject))))
	imported := must(client.CreateSchemaWithIDAndVersion(plain, subject, text, 500, 7))
	expect(500, imported.ID)
	expect(7, imported.Version)
	expect(text, imported.Schema)
	expectError(42205, errorOf(client.CreateSchemaWithIDAndVersion(plain, subject, first, 500, 8)))
	must(mode(client.ResetMode(plain, subject)))
	expectError(42205, errorOf(mode(client.SetMode(plain, sr.ModeImport, subject))))
	expect(sr.ModeImport, must(mode(client.SetMode(sr.WithParams(plain, sr.Force), sr.ModeImport, subject))))
	expect(true, must(client.CreateSchema(plain, "later-value", sr.Schema{Schema: `"long"`})).ID > 500)
}
