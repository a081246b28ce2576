package main

import (
	"errors"
	"time"

	"github.com/segmentio/kafka-go"

	"dohle/clients/driver"
)

// newReader creates a consumer of one partition without a group.
func newReader(play *driver.Play, partition int, offset int64) (*kafka.Reader, error) {
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: []string{play.Bootstrap}, Topic: play.Topic, Partition: partition, MaxWait: 100 * time.Millisecond,
		Dialer: newDialer(play),
	})
	return reader, reader.SetOffset(offset)
}

// newMember creates a group member.
func newMember(play *driver.Play) *kafka.Reader {
	return kafka.NewReader(kafka.ReaderConfig{
		Brokers: []string{play.Bootstrap}, Topic: play.Topic, GroupID: play.Group, MaxWait: 100 * time.Millisecond,
		Dialer: newDialer(play),
	})
}

// hello sends one record to a topic that does not exist yet, and reads it.
func hello(play *driver.Play) error {
	writer := &kafka.Writer{
		Addr:       kafka.TCP(play.Bootstrap),
		Topic:      play.Topic,
		Completion: printAcked,
		Transport:  newTransport(play),
		// Topics are only created for clients that request it.
		AllowAutoTopicCreation: true,
	}
	for {
		err := writer.WriteMessages(ctx, kafka.Message{Value: []byte("Hello, Kafka!")})
		if err == nil {
			break
		}
		// The topic may not exist yet at first. This client leaves retries to its user.
		if !errors.Is(err, kafka.UnknownTopicOrPartition) && !errors.Is(err, kafka.LeaderNotAvailable) {
			return err
		}
	}
	member := newMember(play)
	_, err := report(member, 1)
	return errors.Join(err, member.Close(), writer.Close())
}

// consumeAutomatic reads about half of the records with each of two consumers in succession.
func consumeAutomatic(play *driver.Play) error {
	records := play.Number("records")
	read := func(part string, count int) error {
		driver.Part(part)
		member := kafka.NewReader(kafka.ReaderConfig{
			Brokers: []string{play.Bootstrap}, Topic: play.Topic, GroupID: play.Group, MaxWait: 100 * time.Millisecond,
			Dialer: newDialer(play),
			// By default each record is committed before the next one is read.
			CommitInterval: 100 * time.Millisecond,
		})
		for range count {
			// For group members this also commits.
			message, err := member.ReadMessage(ctx)
			if err != nil {
				return err
			}
			printReceived(message)
		}
		return member.Close()
	}
	if err := read("first", records/2); err != nil {
		return err
	}
	return read("second", records-records/2)
}

// consumeManual commits in the middle with the first consumer and continues reading; the second starts at the committed
// offsets.
func consumeManual(play *driver.Play) error {
	records := play.Number("records")
	driver.Part("committed")
	first := newMember(play)
	messages, err := report(first, records/3)
	if err != nil {
		return err
	}
	if err := first.CommitMessages(ctx, messages...); err != nil {
		return err
	}
	if err := printCommitted(play); err != nil {
		return err
	}
	driver.Part("uncommitted")
	if _, err := report(first, records/3); err != nil {
		return err
	}
	if err := first.Close(); err != nil {
		return err
	}

	driver.Part("again")
	second := newMember(play)
	messages, err = report(second, records-records/3)
	if err != nil {
		return err
	}
	// This client's members cannot commit metadata and have no commit callbacks. Once the group is empty, a client outside
	// the group can commit instead.
	if err := second.Close(); err != nil {
		return err
	}
	driver.Part("callback")
	ends := map[int]int64{}
	for _, message := range messages {
		ends[message.Partition] = message.Offset + 1
	}
	if err := commit(newClient(play), play, ends, "read by hand"); err != nil {
		return err
	}
	return printCommitted(play)
}

// commit commits offsets for a group without members.
func commit(client *kafka.Client, play *driver.Play, offsets map[int]int64, metadata string) error {
	request := &kafka.OffsetCommitRequest{GroupID: play.Group, GenerationID: -1, Topics: map[string][]kafka.OffsetCommit{}}
	for partition, offset := range offsets {
		offset := kafka.OffsetCommit{Partition: partition, Offset: offset, Metadata: metadata}
		request.Topics[play.Topic] = append(request.Topics[play.Topic], offset)
	}
	isDone, err := driver.AskUntil(true, func() (bool, error) {
		answer, err := client.OffsetCommit(ctx, request)
		if errors.Is(err, kafka.BrokerNotAvailable) {
			// A new client may not know the coordinator yet.
			return false, nil
		}
		if err != nil {
			return false, err
		}
		for _, partition := range answer.Topics[play.Topic] {
			err = errors.Join(err, partition.Error)
		}
		return err == nil, err
	})
	if err == nil && !isDone {
		return kafka.BrokerNotAvailable
	}
	return err
}

// committed returns the group's committed offsets according to the broker.
func committed(client *kafka.Client, play *driver.Play) ([]kafka.OffsetFetchPartition, error) {
	answer, err := client.OffsetFetch(ctx, &kafka.OffsetFetchRequest{GroupID: play.Group})
	if err != nil {
		return nil, err
	}
	return answer.Topics[play.Topic], answer.Error
}

func printCommitted(play *driver.Play) error {
	offsets, err := committed(newClient(play), play)
	for _, offset := range offsets {
		driver.Committed(offset.Partition, offset.CommittedOffset)
		driver.Fact("metadata", offset.Metadata)
	}
	return err
}

// report prints the next `count` records.
func report(reader *kafka.Reader, count int) ([]kafka.Message, error) {
	var messages []kafka.Message
	for range count {
		message, err := reader.FetchMessage(ctx)
		if err != nil {
			return nil, err
		}
		printReceived(message)
		messages = append(messages, message)
	}
	return messages, nil
}

func printReceived(message kafka.Message) {
	driver.Received(message.Partition, message.Offset, message.Key, message.Value)
}
