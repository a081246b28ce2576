package main

import (
	"context"
	"fmt"
	"time"

	"github.com/IBM/sarama"

	"dohle/clients/driver"
)

// member is a group member. The client calls a function for each partition; this combines their records in one channel.
type member struct {
	group   sarama.ConsumerGroup
	leave   context.CancelFunc
	ended   chan error
	records chan *sarama.ConsumerMessage
	session sarama.ConsumerGroupSession
}

// joinGroup joins the group.
func joinGroup(play *driver.Play, config *sarama.Config) (*member, error) {
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	group, err := sarama.NewConsumerGroup(addresses(play), play.Group, config)
	if err != nil {
		return nil, err
	}
	ctx, leave := context.WithCancel(context.Background())
	joined := &member{group: group, leave: leave, ended: make(chan error, 1), records: make(chan *sarama.ConsumerMessage)}
	go func() {
		for ctx.Err() == nil {
			// Returns on each rebalance.
			if err := group.Consume(ctx, []string{play.Topic}, joined); err != nil {
				joined.ended <- err
				return
			}
		}
		joined.ended <- nil
	}()
	return joined, nil
}

// Setup is called before the partitions of a new assignment are read.
func (member *member) Setup(session sarama.ConsumerGroupSession) error {
	member.session = session
	return nil
}

// Cleanup is called when reading has stopped for all partitions.
func (member *member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

// ConsumeClaim is called for each partition.
func (member *member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		select {
		case member.records <- message:
		case <-session.Context().Done():
			return nil
		}
	}
	return nil
}

// report prints the next `count` records and marks them as read. The metadata is committed with them.
func (member *member) report(count int, metadata string) error {
	for range count {
		select {
		case message := <-member.records:
			printReceived(message)
			member.session.MarkMessage(message, metadata)
		case err := <-member.ended:
			return fmt.Errorf("the group ended: %w", err)
		}
	}
	return nil
}

// close commits marked records if automatic commits are enabled, and leaves the group.
func (member *member) close() error {
	member.leave()
	if err := <-member.ended; err != nil {
		return err
	}
	return member.group.Close()
}

// groupMember is a group member that runs until standard input ends.
func groupMember(play *driver.Play) error {
	told := driver.ToldToEnd()
	config := newest(play)
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Interval = 100 * time.Millisecond
	config.Consumer.Group.Session.Timeout = time.Duration(play.Number("session_ms")) * time.Millisecond
	config.Consumer.Group.Heartbeat.Interval = time.Duration(play.Number("heartbeat_ms")) * time.Millisecond
	config.Consumer.Group.InstanceId, _ = play.Parameter("instance")
	config.Metadata.RefreshFrequency = time.Second
	reporting := &reporting{topic: play.Topic}
	strategy := sarama.NewBalanceStrategyRange()
	if assignor, given := play.Parameter("assignor"); given {
		switch assignor {
		case "cooperative-sticky":
			strategy = sarama.NewBalanceStrategyCooperativeSticky()
			reporting.isCooperative = true
		case "roundrobin":
			strategy = sarama.NewBalanceStrategyRoundRobin()
		default:
			return fmt.Errorf("assignor %s is unknown", assignor)
		}
	}
	config.Consumer.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{strategy}
	group, err := sarama.NewConsumerGroup(addresses(play), play.Group, config)
	if err != nil {
		return err
	}
	ctx, leave := context.WithCancel(context.Background())
	go func() {
		<-told
		leave()
	}()
	for ctx.Err() == nil {
		// The broker may be unavailable for a while, so errors are retried.
		if err := group.Consume(ctx, []string{play.Topic}, reporting); err != nil {
			select {
			case <-time.After(100 * time.Millisecond):
			case <-ctx.Done():
			}
		}
	}
	return group.Close()
}
