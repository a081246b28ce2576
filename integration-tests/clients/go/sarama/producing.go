package main

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"

	"dohle/clients/driver"
)

// sender is a producer that prints acknowledged records. A failed send ends the program.
type sender struct {
	producer   sarama.AsyncProducer
	unanswered chan struct{}
	answers    sync.WaitGroup
}

// newSender creates a sender with a limit on unacknowledged records.
func newSender(play *driver.Play, config *sarama.Config, unanswered int) (*sender, error) {
	config.Producer.Return.Successes = true
	producer, err := sarama.NewAsyncProducer(addresses(play), config)
	if err != nil {
		return nil, err
	}
	made := &sender{producer: producer, unanswered: make(chan struct{}, unanswered)}
	made.answers.Go(func() {
		for message := range producer.Successes() {
			printAcked(message)
			<-made.unanswered
		}
	})
	made.answers.Go(func() {
		for failed := range producer.Errors() {
			driver.Fail(fmt.Errorf("send: %w", failed.Err))
		}
	})
	return made, nil
}

// send waits while too many records are unacknowledged.
func (sender *sender) send(message *sarama.ProducerMessage) {
	sender.unanswered <- struct{}{}
	sender.producer.Input() <- message
}

// finish waits until all records are acknowledged before it closes the producer, because closing would abort retries.
func (sender *sender) finish() {
	for range cap(sender.unanswered) {
		sender.unanswered <- struct{}{}
	}
	sender.producer.AsyncClose()
	sender.answers.Wait()
}

func printAcked(message *sarama.ProducerMessage) {
	driver.Acked(message.Partition, message.Offset, bytesOf(message.Key), bytesOf(message.Value))
}

func bytesOf(encoder sarama.Encoder) []byte {
	if encoder == nil {
		return nil
	}
	// Encoding strings and bytes cannot fail.
	bytes, _ := encoder.Encode()
	return bytes
}

// many is effectively no limit.
const many = 10_000

// produceCallbacks sends `records` records with one of five keys, and as many without keys, with each codec.
func produceCallbacks(play *driver.Play) error {
	records := play.Number("records")
	for _, name := range strings.Split(play.Text("codecs"), ",") {
		driver.Part(name)
		config := newest(play)
		if err := config.Producer.Compression.UnmarshalText([]byte(name)); err != nil {
			return err
		}
		config.Producer.RequiredAcks = sarama.WaitForAll
		// Batches must have several records for compression to matter.
		config.Producer.Flush.Frequency = 5 * time.Millisecond
		sender, err := newSender(play, config, many)
		if err != nil {
			return err
		}
		for number := range 2 * records {
			value := sarama.StringEncoder(fmt.Sprintf("%s-%d", name, number))
			message := &sarama.ProducerMessage{Topic: play.Topic, Value: value}
			if number < records {
				message.Key = sarama.StringEncoder(fmt.Sprintf("key-%d", number%5))
			}
			sender.send(message)
		}
		sender.finish()
	}
	return nil
}

// idempotent configures an idempotent producer, which this client limits to one request in flight.
func idempotent(play *driver.Play) *sarama.Config {
	config := newest(play)
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Net.MaxOpenRequests = 1
	return config
}

// produceIdempotent sends small batches.
func produceIdempotent(play *driver.Play) error { return sendNumbered(play, idempotent(play), 5) }

// inFlight sends each record in its own batch, with up to five in flight. This client can only do so without
// idempotence.
func inFlight(play *driver.Play) error {
	driver.Fact("idempotent", false)
	config := newest(play)
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Net.MaxOpenRequests = 5
	return sendNumbered(play, config, 1)
}

func sendNumbered(play *driver.Play, config *sarama.Config, batch int) error {
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Flush.MaxMessages = batch
	sender, err := newSender(play, config, many)
	if err != nil {
		return err
	}
	for number := range play.Number("records") {
		value := sarama.StringEncoder(fmt.Sprintf("value-%d", number))
		sender.send(&sarama.ProducerMessage{Topic: play.Topic, Partition: 0, Value: value})
	}
	sender.finish()
	return nil
}

// produceUntilTold sends to two partitions in turn. Even without idempotence, only one request is in flight, which
// preserves the order.
func produceUntilTold(play *driver.Play) error {
	told := driver.ToldToEnd()
	config := idempotent(play)
	config.Producer.Idempotent = play.Text("idempotent") == "true"
	config.Producer.Partitioner = sarama.NewManualPartitioner
	// Effectively no limit.
	config.Producer.Retry.Max = 1_000_000
	sender, err := newSender(play, config, 100)
	if err != nil {
		return err
	}
	for number := 0; ; number++ {
		select {
		case <-told:
			sender.finish()
			return nil
		default:
		}
		value := sarama.StringEncoder(strconv.Itoa(number))
		sender.send(&sarama.ProducerMessage{Topic: play.Topic, Partition: int32(number % 2), Value: value})
	}
}

// produceAsTold sends the value of each line of standard input to the partitions that follow it.
func produceAsTold(play *driver.Play) error {
	config := idempotent(play)
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.MaxMessageBytes = 512
	config.Producer.Flush.Frequency = 50 * time.Millisecond
	sender, err := newSender(play, config, many)
	if err != nil {
		return err
	}
	defer sender.finish()
	return driver.SendAsTold(func(value string, partition int32) {
		sender.send(&sarama.ProducerMessage{Topic: play.Topic, Partition: partition, Value: sarama.StringEncoder(value)})
	})
}

// partitioning leaves the choice of partitions to the default partitioner.
func partitioning(play *driver.Play) error {
	sender, err := newSender(play, newest(play), many)
	if err != nil {
		return err
	}
	for number := range play.Number("keys") {
		key := sarama.StringEncoder(fmt.Sprintf("key-%d", number))
		sender.send(&sarama.ProducerMessage{Topic: play.Topic, Key: key, Value: key})
	}
	sender.finish()
	return nil
}
