// Package confluent pins Confluent's client, whose own tests the suite runs against the schema registry. It imports
// nothing, because that client needs cgo, so `go mod tidy` must not run here.
package confluent
