// Plays one scenario with kafka-go: SCENARIO BOOTSTRAP TOPIC GROUP [NAME=VALUE...]. integration-tests/README.md
// describes the output.
package main

import (
	"context"
	"errors"
	"time"

	"github.com/segmentio/kafka-go"

	"dohle/clients/driver"
)

// The suite kills drivers that take too long, so calls need no timeouts.
var ctx = context.Background()

func main() {
	driver.Main(map[string]func(*driver.Play) error{
		"hello":               hello,
		"produce-callbacks":   produceCallbacks,
		"partitioning":        partitioning,
		"payloads":            payloads,
		"large-records":       largeRecords,
		"consume-automatic":   consumeAutomatic,
		"consume-manual":      consumeManual,
		"consume-own-offsets": consumeOwnOffsets,
		"seek":                seek,
		"group-member":        groupMember,
		"topics":              topics,
		"admin":               administer,
	})
}

// newClient creates a client for individual requests.
func newClient(play *driver.Play) *kafka.Client {
	transport := newTransport(play)
	// How long the client may reuse metadata.
	transport.MetadataTTL = 100 * time.Millisecond
	return &kafka.Client{Addr: kafka.TCP(play.Bootstrap), Transport: transport}
}

// named replaces an expected error with Kafka's name for it, because this client only has descriptions.
func named(err error) error {
	names := map[kafka.Error]string{
		kafka.TopicAlreadyExists:  "TOPIC_ALREADY_EXISTS",
		kafka.MessageSizeTooLarge: "MESSAGE_TOO_LARGE",
	}
	for code, name := range names {
		if errors.Is(err, code) {
			return errors.New(name)
		}
	}
	return err
}
