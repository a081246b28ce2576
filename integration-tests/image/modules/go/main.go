// Starts the image with the Kafka module of Testcontainers, and prints the committed records.
package main

import (
	"context"
	"fmt"
	"log"

	"github.com/testcontainers/testcontainers-go/modules/kafka"
	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	ctx := context.Background()
	container, err := kafka.Run(ctx, "dohle:latest", kafka.WithClusterID("my-tests"))
	check(err)

	brokers, err := container.Brokers(ctx)
	check(err)

	client, err := kgo.NewClient(
		kgo.SeedBrokers(brokers...),
		kgo.AllowAutoTopicCreation(),
		kgo.TransactionalID("shop"),
		kgo.ConsumeTopics("orders"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	)
	check(err)

	transact(ctx, client, "aborted", kgo.TryAbort)
	transact(ctx, client, "committed", kgo.TryCommit)

	fetches := client.PollFetches(ctx)
	check(fetches.Err())
	for _, record := range fetches.Records() {
		fmt.Println(string(record.Value))
	}

	client.Close()
	check(container.Terminate(ctx))
}

func transact(ctx context.Context, client *kgo.Client, value string, end kgo.TransactionEndTry) {
	check(client.BeginTransaction())
	check(client.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte(value)}).FirstErr())
	check(client.EndTransaction(ctx, end))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
