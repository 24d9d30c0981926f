package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const recordsPerTransaction = 100

// transactions commits one transaction after another. Latency is the duration of a whole transaction.
func transactions(ctx context.Context, o options) (report, error) {
	client, err := o.client(
		kgo.DefaultProduceTopic(o.topic),
		kgo.RecordPartitioner(kgo.RoundRobinPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.ManualFlushing(),
		kgo.TransactionalID(o.topic),
	)
	if err != nil {
		return report{}, err
	}
	defer client.Close()
	value := make([]byte, o.bytes)
	// The first transaction waits until the cluster has created its transaction log.
	if err := commit(ctx, client, value); err != nil {
		return report{}, err
	}
	m, ended := newMeter(), make(chan error, 1)
	var stop atomic.Bool
	go func() {
		defer close(ended)
		for !stop.Load() {
			began := time.Now()
			if err := commit(ctx, client, value); err != nil {
				ended <- err
				return
			}
			m.completed.Add(1)
			m.count(func() { m.acknowledged.add(time.Since(began)) })
		}
	}()
	// The meter counts each transaction as one large record.
	o.bytes *= recordsPerTransaction
	result, err := m.measure(o)
	stop.Store(true)
	result.CommitsPerSecond = result.RecordsPerSecond
	result.RecordsPerSecond *= recordsPerTransaction
	return result, errors.Join(err, <-ended)
}

func commit(ctx context.Context, client *kgo.Client, value []byte) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if err := client.BeginTransaction(); err != nil {
		return err
	}
	acknowledged := kgo.AbortingFirstErrPromise(client)
	for range recordsPerTransaction {
		client.Produce(ctx, &kgo.Record{Value: value}, acknowledged.Promise())
	}
	err := client.Flush(ctx)
	if err == nil {
		err = acknowledged.Err()
	}
	if err != nil {
		return fmt.Errorf("a record was not acknowledged: %w", err)
	}
	return client.EndTransaction(ctx, kgo.TryCommit)
}
