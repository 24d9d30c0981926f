package main

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func (o options) consumer(more ...kgo.Opt) (*kgo.Client, error) {
	return o.client(append(more, kgo.ConsumeTopics(o.topic), kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()))...)
}

// member is the only member of a new group, and commits its offsets automatically. It returns with its partitions.
func (o options) member(group int) (*kgo.Client, error) {
	assigned := make(chan struct{})
	notify := sync.OnceFunc(func() { close(assigned) })
	client, err := o.consumer(
		kgo.ConsumerGroup(fmt.Sprintf("%s-%d", o.topic, group)),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
			if len(partitions) > 0 {
				notify()
			}
		}),
	)
	if err != nil {
		return nil, err
	}
	select {
	case <-assigned:
		return client, nil
	case <-time.After(patience):
		return nil, fmt.Errorf("a group got no partitions within %v", patience)
	}
}

// follow counts the records of one consumer until the consumer is closed.
func follow(ctx context.Context, client *kgo.Client, m *meter, received *atomic.Int64) error {
	for {
		fetches := client.PollFetches(ctx)
		if fetches.IsClientClosed() {
			return nil
		}
		if err := fetches.Err(); err != nil {
			return err
		}
		m.count(func() {
			fetches.EachRecord(func(record *kgo.Record) { m.received.add(sinceStamp(record.Value)) })
		})
		received.Add(int64(fetches.NumRecords()))
	}
}

// tail measures how old records are when consumers get them. The topic is new, so its start is its end, and each
// consumer must get every record.
func tail(ctx context.Context, o options) (report, error) {
	m, consumers := newMeter(), max(o.groups, 1)
	var received atomic.Int64
	failed := make(chan error, consumers)
	for number := range consumers {
		var client *kgo.Client
		var err error
		if o.groups > 0 {
			client, err = o.member(number)
		} else {
			client, err = o.consumer()
		}
		if err != nil {
			return report{}, err
		}
		defer client.Close()
		go func() { failed <- follow(ctx, client, m, &received) }()
	}
	result, count, err := produceMeasured(o, m)
	due := int64(count * consumers)
	for end := time.Now().Add(patience); err == nil && received.Load() < due; {
		select {
		case err = <-failed:
		case <-time.After(10 * time.Millisecond):
			if time.Now().After(end) {
				err = fmt.Errorf("the consumers got %d of %d records", received.Load(), due)
			}
		}
	}
	return result, err
}

// read reads the same records again and again until the time is over. The first time warms up.
func read(ctx context.Context, o options) (report, error) {
	if _, err := fill(ctx, o); err != nil {
		return report{}, err
	}
	if err := o.readOnce(ctx); err != nil {
		return report{}, err
	}
	return o.measureReads(ctx, o.time)
}

// behind reads each record only once, so the brokers cannot profit from an earlier read.
func behind(ctx context.Context, o options) (report, error) {
	m := newMeter()
	p, err := startProducer(o, m, 0)
	if err != nil {
		return report{}, err
	}
	defer p.close()
	defer close(p.stop)
	select {
	case err := <-p.failed:
		return report{}, err
	case <-time.After(10 * time.Second):
	}
	o.records = int(m.completed.Load())
	return o.measureReads(ctx, 0)
}

// measureReads reads the records once, and then again until the duration is over.
func (o options) measureReads(ctx context.Context, duration time.Duration) (report, error) {
	before, err := watch(o.pids)
	if err != nil {
		return report{}, err
	}
	began, times := time.Now(), int64(0)
	for times == 0 || time.Since(began) < duration {
		if err := o.readOnce(ctx); err != nil {
			return report{}, err
		}
		times++
	}
	seconds := time.Since(began).Seconds()
	records := times * int64(o.records)
	bytes := records * int64(o.bytes)
	usage, err := before.until(bytes, 0)
	return report{
		Seconds:            seconds,
		RecordsPerSecond:   float64(records) / seconds,
		MegabytesPerSecond: float64(bytes) / seconds / 1e6,
		Brokers:            usage,
	}, err
}

func (o options) readOnce(ctx context.Context) error {
	client, err := o.consumer()
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for received := 0; received < o.records; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("the consumer got %d of %d records: %w", received, o.records, err)
		}
		received += fetches.NumRecords()
	}
	return nil
}
