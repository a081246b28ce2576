package main

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/IBM/sarama"

	"dohle/clients/driver"
)

// aborted is how many transactions there are for each one that is aborted.
const aborted = 4

// transactions copies records in transactions that contain the offsets of what was read.
func transactions(play *driver.Play) error {
	begun := 0
	for {
		err := copyRecords(play, &begun)
		if err == nil {
			return nil
		}
		fmt.Fprintln(os.Stderr, "starting again:", err)
	}
}

// copyRecords continues at the committed offset with a new producer, until all records are committed.
func copyRecords(play *driver.Play, begun *int) (err error) {
	end := int64(play.Number("records"))
	config := idempotent(play)
	config.Producer.Transaction.ID = play.Group
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Return.Successes = true
	producer, err := sarama.NewSyncProducer(addresses(play), config)
	if err != nil {
		return fmt.Errorf("initialize: %w", err)
	}
	defer func() { err = errors.Join(err, producer.Close()) }()
	// The new producer has ended the transaction of a previous one, so its offsets are committed or not.
	next, err := committedOffset(play)
	if err != nil {
		return fmt.Errorf("committed offset: %w", err)
	}
	consumer, err := sarama.NewConsumer(addresses(play), newest(play))
	if err != nil {
		return err
	}
	defer consumer.Close()
	partition, err := consumer.ConsumePartition(play.Topic, 0, next)
	if err != nil {
		return fmt.Errorf("consume: %w", err)
	}
	// Waits until the consumer has stopped.
	defer partition.Close()
	for next < end {
		batch := readBatch(partition)
		// This client cannot seek, so an aborted batch is sent again from memory.
		for isCopied := false; !isCopied; {
			if isCopied, err = copyBatch(play, producer, batch, begun); err != nil {
				return err
			}
		}
		next = batch[len(batch)-1].Offset + 1
	}
	return nil
}

// committedOffset returns the group's committed offset, 0 if there is none.
func committedOffset(play *driver.Play) (int64, error) {
	admin, err := sarama.NewClusterAdmin(addresses(play), newest(play))
	if err != nil {
		return 0, err
	}
	defer admin.Close()
	answer, err := admin.ListConsumerGroupOffsets(play.Group, map[string][]int32{play.Topic: {0}})
	if err != nil {
		return 0, err
	}
	block := answer.GetBlock(play.Topic, 0)
	if block == nil {
		return 0, errors.New("no answer")
	}
	if block.Err != sarama.ErrNoError {
		return 0, block.Err
	}
	return max(block.Offset, 0), nil
}

// readBatch returns up to ten records. It waits for the first one.
func readBatch(partition sarama.PartitionConsumer) []*sarama.ConsumerMessage {
	batch := []*sarama.ConsumerMessage{<-partition.Messages()}
	printReceived(batch[0])
	for len(batch) < 10 {
		select {
		case message := <-partition.Messages():
			printReceived(message)
			batch = append(batch, message)
		case <-time.After(20 * time.Millisecond):
			return batch
		}
	}
	return batch
}

// copyBatch sends a batch in a transaction, and returns whether it was committed.
func copyBatch(
	play *driver.Play, producer sarama.SyncProducer, batch []*sarama.ConsumerMessage, begun *int,
) (bool, error) {
	if err := producer.BeginTxn(); err != nil {
		return false, fmt.Errorf("begin: %w", err)
	}
	var copies []*sarama.ProducerMessage
	for _, message := range batch {
		value := sarama.ByteEncoder(message.Value)
		copies = append(copies, &sarama.ProducerMessage{Topic: play.Text("output"), Partition: 0, Value: value})
	}
	if err := producer.SendMessages(copies); err != nil {
		return false, fmt.Errorf("send: %w", err)
	}
	first, next := batch[0].Offset, batch[len(batch)-1].Offset+1
	offsets := map[string][]*sarama.PartitionOffsetMetadata{play.Topic: {{Partition: 0, Offset: next, LeaderEpoch: -1}}}
	if err := producer.AddOffsetsToTxn(offsets, play.Group); err != nil {
		return false, fmt.Errorf("send offsets: %w", err)
	}
	driver.Fact("sent", first)
	*begun++
	if *begun%aborted == 0 {
		if err := producer.AbortTxn(); err != nil {
			return false, fmt.Errorf("abort: %w", err)
		}
		driver.Fact("aborted", first)
		return false, nil
	}
	if err := producer.CommitTxn(); err != nil {
		return false, fmt.Errorf("commit: %w", err)
	}
	driver.Committed(0, next)
	return true, nil
}
