package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"dohle/clients/driver"
)

// groupMember is a group member that runs until standard input ends.
func groupMember(play *driver.Play) error {
	told := driver.ToldToEnd()
	balancer := kgo.RangeBalancer()
	if assignor, given := play.Parameter("assignor"); given {
		balancers := map[string]kgo.GroupBalancer{
			"cooperative-sticky": kgo.CooperativeStickyBalancer(),
			"roundrobin":         kgo.RoundRobinBalancer(),
		}
		if balancer = balancers[assignor]; balancer == nil {
			return fmt.Errorf("assignor %s is unknown", assignor)
		}
	}
	// The client reports changes only. It does not call these functions concurrently.
	var has []int32
	gained := func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
		has = append(has, partitions[play.Topic]...)
		driver.Assigned(has)
	}
	lost := func(ctx context.Context, client *kgo.Client, partitions map[string][]int32) {
		if len(partitions) == 0 {
			return
		}
		has = slices.DeleteFunc(has, func(partition int32) bool {
			return slices.Contains(partitions[play.Topic], partition)
		})
		driver.Assigned(has)
	}
	revoked := func(ctx context.Context, client *kgo.Client, partitions map[string][]int32) {
		// This replaces the client's default function, which commits as well. If the commit fails, the next owner reads the
		// records again.
		_ = client.CommitMarkedOffsets(ctx)
		lost(ctx, client, partitions)
	}
	options := []kgo.Opt{
		kgo.ConsumerGroup(play.Group),
		kgo.ConsumeTopics(play.Topic),
		kgo.AutoCommitMarks(),
		kgo.AutoCommitInterval(100 * time.Millisecond),
		kgo.MetadataMaxAge(time.Second),
		kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.OnPartitionsAssigned(gained),
		kgo.OnPartitionsRevoked(revoked),
		kgo.OnPartitionsLost(lost),
		quickRetries,
	}
	if _, given := play.Parameter("protocol"); given {
		options = append(options, kgo.ServerSideBalancer())
	} else {
		options = append(options,
			kgo.Balancers(balancer),
			kgo.SessionTimeout(time.Duration(play.Number("session_ms"))*time.Millisecond),
			kgo.HeartbeatInterval(time.Duration(play.Number("heartbeat_ms"))*time.Millisecond))
	}
	if instance, given := play.Parameter("instance"); given {
		options = append(options, kgo.InstanceID(instance))
	}
	consumer, err := newClient(play, options...)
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
			// The client recovers from group errors by itself. The broker may be unavailable for a while.
			var ofGroup *kgo.ErrGroupSession
			if !errors.Is(failed.Err, context.Canceled) && !errors.As(failed.Err, &ofGroup) {
				return fmt.Errorf("poll: %w", failed.Err)
			}
		}
		fetches.EachRecord(func(record *kgo.Record) {
			printReceived(record)
			consumer.MarkCommitRecords(record)
		})
	}
	return nil
}
