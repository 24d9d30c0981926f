// Command share-worker is the worker that share_workers.py describes, with franz-go.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	// Maps each partition to whether all its acknowledgements since the last poll have succeeded.
	var confirmed sync.Map
	callback := kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
		for _, result := range results {
			if result.Err == nil {
				confirmed.LoadOrStore(result.Partition, true)
			} else {
				confirmed.Store(result.Partition, false)
			}
		}
	})
	brokers, name := strings.Split(os.Args[1], ","), os.Args[2]
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ShareGroup(name), kgo.ConsumeTopics(name), callback)
	if err != nil {
		log.Fatal(err)
	}
	for {
		fetches := client.PollFetches(context.Background())
		if err := fetches.Err(); err != nil {
			log.Print(err)
		}
		receipt := []any{"received", time.Now().UnixMilli()}
		fetches.EachRecord(func(record *kgo.Record) {
			receipt = append(receipt, fmt.Sprintf("%s:%d", record.Value, record.DeliveryCount()))
		})
		fmt.Println(receipt...)
		confirmed.Clear()
		fetches.EachRecord(func(record *kgo.Record) {
			if fails(record) {
				record.Ack(kgo.AckRelease)
			} else {
				record.Ack(kgo.AckAccept)
			}
		})
		if err := client.FlushAcks(context.Background()); err != nil {
			log.Fatal(err)
		}
		fetches.EachRecord(func(record *kgo.Record) {
			outcome := "unconfirmed"
			if fails(record) {
				outcome = "released"
			} else if succeeded, _ := confirmed.Load(record.Partition); succeeded == true {
				outcome = "confirmed"
			}
			fmt.Println(string(record.Value), record.DeliveryCount(), outcome)
		})
	}
}

func fails(record *kgo.Record) bool {
	return strings.HasSuffix(string(record.Value), "0") && record.DeliveryCount() == 1
}
