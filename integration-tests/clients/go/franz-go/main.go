// Plays one scenario with franz-go: SCENARIO BOOTSTRAP TOPIC GROUP [NAME=VALUE...]. integration-tests/README.md
// describes the output.
package main

import (
	"context"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"dohle/clients/driver"
)

// The suite kills drivers that take too long, so calls need no timeouts.
var ctx = context.Background()

func main() {
	driver.Main(map[string]func(*driver.Play) error{
		"hello":               hello,
		"produce-callbacks":   produceCallbacks,
		"produce-idempotent":  produceIdempotent,
		"produce-until-told":  produceUntilTold,
		"produce-as-told":     produceAsTold,
		"in-flight":           inFlight,
		"partitioning":        partitioning,
		"large-records":       largeRecords,
		"payloads":            payloads,
		"consume-automatic":   consumeAutomatic,
		"consume-manual":      consumeManual,
		"consume-own-offsets": consumeOwnOffsets,
		"saturate":            saturate,
		"seek":                seek,
		"pause":               pause,
		"group-member":        groupMember,
		"share-worker":        shareWorker,
		"topics":              topics,
		"admin":               administer,
		"transactions":        transactions,
	})
}

func newClient(play *driver.Play, options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(connected(play, options...)...)
}

// connected adds the broker's address to the options, and TLS and a login if the driver was given them.
func connected(play *driver.Play, options ...kgo.Opt) []kgo.Opt {
	if config := play.TLS(); config != nil {
		options = append(options, kgo.DialTLSConfig(config))
	}
	if user, password, given := play.Login(); given {
		options = append(options, kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha512Mechanism()))
	}
	return append(options, kgo.SeedBrokers(strings.Split(play.Bootstrap, ",")...))
}
