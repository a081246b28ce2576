package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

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
func copyRecords(play *driver.Play, begun *int) error {
	end := int64(play.Number("records"))
	session, err := kgo.NewGroupTransactSession(connected(play,
		kgo.TransactionalID(play.Group),
		kgo.ConsumerGroup(play.Group),
		// This library only commits offsets in transactions as a group member. A static member that was killed gets its
		// partition back at once.
		kgo.InstanceID("copier"),
		kgo.ConsumeTopics(play.Topic),
		kgo.DefaultProduceTopic(play.Text("output")),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		quickRetries,
	)...)
	if err != nil {
		return err
	}
	defer session.Close()
	// Ends the transaction of a previous producer, which decides whether its offsets are committed.
	if _, _, err := session.Client().ProducerID(ctx); err != nil {
		return fmt.Errorf("initialize: %w", err)
	}
	committed, err := kadm.NewClient(session.Client()).FetchOffsets(ctx, play.Group)
	if err != nil {
		return fmt.Errorf("committed offset: %w", err)
	}
	// There is none at first.
	offset, _ := committed.Lookup(play.Topic, 0)
	for next := offset.At; next < end; {
		fetches := session.PollRecords(ctx, 10)
		for _, failed := range fetches.Errors() {
			// The client recovers from group errors by itself.
			var ofGroup *kgo.ErrGroupSession
			if !errors.As(failed.Err, &ofGroup) {
				return fmt.Errorf("poll: %w", failed.Err)
			}
		}
		batch := fetches.Records()
		if len(batch) == 0 {
			continue
		}
		if err := session.Begin(); err != nil {
			return fmt.Errorf("begin: %w", err)
		}
		var copies []*kgo.Record
		for _, record := range batch {
			printReceived(record)
			copies = append(copies, &kgo.Record{Value: record.Value})
		}
		if err := session.ProduceSync(ctx, copies...).FirstErr(); err != nil {
			return fmt.Errorf("send: %w", err)
		}
		first := batch[0].Offset
		driver.Fact("sent", first)
		*begun++
		// This also sends the offsets, unless it aborts. After that, the next poll returns the same records.
		committed, err := session.End(ctx, *begun%aborted != 0)
		if err != nil {
			return fmt.Errorf("end: %w", err)
		}
		if committed {
			next = batch[len(batch)-1].Offset + 1
			driver.Committed(0, next)
		} else {
			driver.Fact("aborted", first)
		}
	}
	return nil
}
