// Command steady is the client that steady.py describes, with franz-go. Its settings are `no-retries`, `no-idempotence` and
// `short-timeouts`.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var settings = map[string][]kgo.Opt{
	"no-retries":     {kgo.RecordRetries(0)},
	"no-idempotence": {kgo.DisableIdempotentWrite()},
	"short-timeouts": {
		kgo.RequestTimeoutOverhead(2 * time.Second), kgo.ProduceRequestTimeout(time.Second),
		kgo.FetchMaxWait(500 * time.Millisecond), kgo.MetadataMinAge(time.Second),
	},
}

func main() {
	role, topic, name := os.Args[1], os.Args[3], os.Args[4]
	options := []kgo.Opt{kgo.SeedBrokers(strings.Split(os.Args[2], ",")...), kgo.RecordPartitioner(kgo.ManualPartitioner())}
	for _, setting := range os.Args[6:] {
		options = append(options, settings[setting]...)
	}
	revoked := func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
		if len(partitions) > 0 {
			fmt.Println("revoked")
		}
	}
	switch role {
	case "transact":
		options = append(options, kgo.TransactionalID(name))
	case "consume":
		options = append(options, kgo.ConsumerGroup(name), kgo.ConsumeTopics(topic), kgo.OnPartitionsRevoked(revoked))
	case "share":
		options = append(options, kgo.ShareGroup(name), kgo.ConsumeTopics(topic))
	}
	client, err := kgo.NewClient(options...)
	must(err)
	if role == "produce" || role == "transact" {
		produce(client, topic, strings.Split(os.Args[5], ","), role == "transact")
	}
	if role == "admin" {
		keepListing(client, topic)
	}
	if os.Getenv("VISITED") != "" {
		// This request goes to every broker.
		_, err := client.Request(context.Background(), kmsg.NewPtrListGroupsRequest())
		must(err)
	}
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { fmt.Println("error", err) })
		fetches.EachRecord(func(record *kgo.Record) { fmt.Println("record", record.Partition, record.Offset) })
	}
}

func produce(client *kgo.Client, topic string, partitions []string, transacts bool) {
	ctx := context.Background()
	for number := 0; ; number++ {
		fmt.Println("sending")
		if transacts {
			must(client.BeginTransaction())
		}
		for _, text := range partitions {
			partition, err := strconv.Atoi(text)
			must(err)
			record := &kgo.Record{Topic: topic, Partition: int32(partition), Value: []byte(strconv.Itoa(number))}
			client.Produce(ctx, record, func(record *kgo.Record, err error) {
				if err != nil {
					fmt.Println("error", err)
				} else if !transacts {
					fmt.Println("record", record.Partition, string(record.Value))
				}
			})
		}
		if transacts {
			must(client.Flush(ctx))
			must(client.EndTransaction(ctx, kgo.TryCommit))
			for _, partition := range partitions {
				fmt.Println("record", partition, number)
			}
		}
		pause()
	}
}

func keepListing(client *kgo.Client, topic string) {
	describe := kmsg.NewPtrMetadataRequest()
	describe.Topics = []kmsg.MetadataRequestTopic{{Topic: &topic}}
	_, err := client.Request(context.Background(), describe)
	must(err)
	for number := 0; ; number++ {
		if _, err := client.Request(context.Background(), kmsg.NewPtrListGroupsRequest()); err != nil {
			fmt.Println("error", err)
		} else {
			fmt.Println("record", 0, number)
		}
		pause()
	}
}

func pause() {
	interval, err := time.ParseDuration(os.Getenv("INTERVAL_MS") + "ms")
	must(err)
	time.Sleep(interval)
}

func must(err error) {
	if err != nil {
		fmt.Println("error", err)
		os.Exit(1)
	}
}
