// Package confluent pins Confluent's client, whose own tests the suite runs against the schema registry. Nothing here
// imports what only these tests need, so `go mod tidy` must not run here.
package confluent
