// Plays one scenario with sarama: SCENARIO BOOTSTRAP TOPIC GROUP [NAME=VALUE...]. integration-tests/README.md describes
// the output.
package main

import (
	"github.com/IBM/sarama"

	"dohle/clients/driver"
)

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
		"seek":                seek,
		"pause":               pause,
		"group-member":        groupMember,
		"topics":              topics,
		"admin":               administer,
		"transactions":        transactions,
	})
}

// newest configures the newest protocol versions that this client supports. By default, it uses those of Kafka 2.8 or
// earlier.
func newest(play *driver.Play) *sarama.Config {
	config := newConfig(play)
	config.Version = sarama.MaxVersion
	return config
}

func addresses(play *driver.Play) []string { return []string{play.Bootstrap} }
