package main

import (
	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"

	"dohle/clients/driver"
)

// newConfig returns the client's defaults, with TLS and a login if the driver was given them.
func newConfig(play *driver.Play) *sarama.Config {
	config := sarama.NewConfig()
	config.Net.TLS.Config = play.TLS()
	config.Net.TLS.Enable = config.Net.TLS.Config != nil
	if user, password, given := play.Login(); given {
		config.Net.SASL.Enable = true
		config.Net.SASL.Mechanism = sarama.SASLTypeSCRAMSHA512
		config.Net.SASL.User, config.Net.SASL.Password = user, password
		config.Net.SASL.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &conversation{} }
	}
	return config
}

// conversation is one SCRAM exchange. This client leaves the mechanism to another library.
type conversation struct{ *scram.ClientConversation }

func (exchange *conversation) Begin(user, password, authorizationID string) error {
	client, err := scram.SHA512.NewClient(user, password, authorizationID)
	if err != nil {
		return err
	}
	exchange.ClientConversation = client.NewConversation()
	return nil
}
