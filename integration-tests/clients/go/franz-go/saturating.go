package main

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"dohle/clients/driver"
)

// Runs clients with one id that send or read as fast as the broker lets them.
func saturate(play *driver.Play) error {
	options := []kgo.Opt{kgo.ClientID(play.Group), kgo.MaxBufferedRecords(100), kgo.ProducerBatchCompression(kgo.NoCompression())}
	consumes := play.Text("role") == "consumer"
	if consumes {
		options = append(options, kgo.ConsumeTopics(play.Topic))
	}
	value := make([]byte, play.Number("size"))
	moved := func(_ *kgo.Record, err error) {
		if err != nil {
			driver.Fail(err)
		}
		driver.Fact("moved", 1)
	}
	for range play.Number("clients") {
		client, err := newClient(play, options...)
		if err != nil {
			return err
		}
		go func() {
			for {
				if consumes {
					client.PollFetches(ctx).EachRecord(func(record *kgo.Record) { moved(record, nil) })
				} else {
					client.Produce(ctx, &kgo.Record{Topic: play.Topic, Value: value}, moved)
				}
			}
		}()
	}
	<-driver.ToldToEnd()
	return nil
}
