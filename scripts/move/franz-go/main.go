// Command franz-move writes or reads one record with the client franz-go, and prints the record's offset or the error.
//
//	franz-move produce BOOTSTRAP TOPIC
//	franz-move consume BOOTSTRAP TOPIC GROUP
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	record, err := run(os.Args[1], os.Args[2], os.Args[3])
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	fmt.Println(record.Offset)
}

func run(command, bootstrap, topic string) (*kgo.Record, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	options := []kgo.Opt{kgo.SeedBrokers(strings.Split(bootstrap, ",")...)}
	if command == "consume" {
		options = append(options, kgo.ConsumeTopics(topic), kgo.ConsumerGroup(os.Args[4]), kgo.DisableAutoCommit())
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	if command == "produce" {
		return client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("0")}).First()
	}
	fetches := client.PollRecords(ctx, 1)
	if err := fetches.Err(); err != nil {
		return nil, err
	}
	// The commit includes the record's leader epoch.
	record := fetches.Records()[0]
	return record, client.CommitRecords(ctx, record)
}
