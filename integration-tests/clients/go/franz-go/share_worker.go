package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"dohle/clients/driver"
)

// shareWorker is a member of a share group that runs until standard input ends.
func shareWorker(play *driver.Play) error {
	told := driver.ToldToEnd()
	work, err := time.ParseDuration(play.Text("work_ms") + "ms")
	if err != nil {
		return err
	}
	// The results name no offsets, so a failure counts against all records of a poll.
	var hasFailed atomic.Bool
	consumer, err := newClient(play,
		kgo.ShareGroup(play.Group),
		kgo.ConsumeTopics(play.Topic),
		kgo.FetchMaxWait(500*time.Millisecond),
		kgo.MetadataMaxAge(time.Second),
		kgo.MetadataMinAge(100*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			if !results.Ok() {
				hasFailed.Store(true)
			}
		}),
		quickRetries)
	if err != nil {
		return err
	}
	defer consumer.Close()
	untilTold, end := context.WithCancel(ctx)
	go func() {
		<-told
		end()
	}()
	for untilTold.Err() == nil {
		fetches := consumer.PollFetches(untilTold)
		for _, failed := range fetches.Errors() {
			// The client recovers by itself. A broker may be unavailable for a while.
			if !errors.Is(failed.Err, context.Canceled) {
				fmt.Fprintln(os.Stderr, "poll:", failed.Err)
			}
		}
		fetches.EachRecord(printReceived)
		if fetches.NumRecords() > 0 && play.Text("holds") == "true" {
			<-told
		}
		accepted := 0
		fetches.EachRecord(func(record *kgo.Record) {
			if acknowledgeType(record) == kgo.AckAccept {
				accepted++
			}
		})
		time.Sleep(time.Duration(accepted) * work)
		hasFailed.Store(false)
		fetches.EachRecord(func(record *kgo.Record) { record.Ack(acknowledgeType(record)) })
		if err := consumer.FlushAcks(ctx); err != nil {
			return fmt.Errorf("acknowledge: %w", err)
		}
		fetches.EachRecord(func(record *kgo.Record) {
			if !hasFailed.Load() && acknowledgeType(record) != kgo.AckRelease {
				driver.Committed(record.Partition, record.Offset)
			}
		})
	}
	return nil
}

func acknowledgeType(record *kgo.Record) kgo.AckStatus {
	switch string(record.Value) {
	case "reject":
		return kgo.AckReject
	case "release":
		return kgo.AckRelease
	case "twice":
		if record.DeliveryCount() <= 2 {
			return kgo.AckRelease
		}
		return kgo.AckAccept
	default:
		return kgo.AckAccept
	}
}
