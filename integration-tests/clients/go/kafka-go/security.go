package main

import (
	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/segmentio/kafka-go/sasl/scram"

	"dohle/clients/driver"
)

// newDialer makes the connections of readers, with TLS and a login if the driver was given them.
func newDialer(play *driver.Play) *kafka.Dialer {
	dialer := *kafka.DefaultDialer
	dialer.TLS, dialer.SASLMechanism = play.TLS(), login(play)
	return &dialer
}

// newTransport does the same for writers and individual requests.
func newTransport(play *driver.Play) *kafka.Transport {
	return &kafka.Transport{TLS: play.TLS(), SASL: login(play)}
}

// login returns nil without a login.
func login(play *driver.Play) sasl.Mechanism {
	user, password, given := play.Login()
	if !given {
		return nil
	}
	mechanism, err := scram.Mechanism(scram.SHA512, user, password)
	if err != nil {
		driver.Fail(err)
	}
	return mechanism
}
