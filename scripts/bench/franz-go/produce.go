package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// stampBytes at the start of a value hold the time of its Produce call, counted from the start of this program.
const stampBytes = 8

var programStart = time.Now()

func stamp(value []byte) {
	binary.LittleEndian.PutUint64(value, uint64(time.Since(programStart)))
}

func sinceStamp(value []byte) time.Duration {
	return time.Since(programStart) - time.Duration(binary.LittleEndian.Uint64(value))
}

// producer sends records until it is stopped, or has sent a number of them.
type producer struct {
	options
	// The clients take turns.
	clients []*kgo.Client
	// Without these, values are zeros.
	values [][]byte
	meter  *meter
	// Acknowledged records are used again, so that the client's own work is small.
	spare sync.Pool
	first chan struct{} // closed at the first acknowledgement
	once  sync.Once
	// failed gets the first error.
	failed chan error
	stop   chan struct{}
	sent   chan int // how many records were sent, once it has stopped
}

func startProducer(o options, m *meter, records int) (*producer, error) {
	partitioner := kgo.RoundRobinPartitioner()
	if o.keys > 0 {
		partitioner = kgo.StickyKeyPartitioner(nil)
	}
	p := &producer{
		options: o, meter: m,
		first: make(chan struct{}), failed: make(chan error, 1), stop: make(chan struct{}), sent: make(chan int, 1),
	}
	for range o.producers {
		client, err := o.client(
			kgo.DefaultProduceTopic(o.topic),
			kgo.RecordPartitioner(partitioner),
			kgo.ProducerBatchCompression(o.compression),
			kgo.ProducerLinger(o.linger),
			kgo.ProducerBatchMaxBytes(int32(o.batchBytes)),
			kgo.WithHooks(m),
		)
		if err != nil {
			return nil, err
		}
		p.clients = append(p.clients, client)
	}
	if o.json {
		p.values = jsonValues(o.bytes)
	}
	p.spare.New = func() any { return make([]byte, o.bytes) }
	go p.send(records)
	select {
	case <-p.first:
		return p, nil
	case err := <-p.failed:
		return nil, err
	case <-time.After(patience):
		return nil, fmt.Errorf("no record was acknowledged within %v", patience)
	}
}

func (p *producer) close() {
	for _, client := range p.clients {
		client.Close()
	}
}

func (p *producer) send(records int) {
	began, count := time.Now(), 0
	for ; records == 0 || count < records; count++ {
		if p.rate > 0 {
			// Go's timers have steps of about a millisecond, so at high rates a few records come at once.
			time.Sleep(time.Until(began.Add(time.Duration(float64(count) / p.rate * float64(time.Second)))))
		}
		select {
		case <-p.stop:
			p.sent <- count
			return
		default:
		}
		value := p.spare.Get().([]byte)
		if p.json {
			copy(value, p.values[count%len(p.values)])
		}
		stamp(value)
		record := &kgo.Record{Value: value}
		if p.keys > 0 {
			record.Key = binary.BigEndian.AppendUint64(nil, uint64(rand.IntN(p.keys)))
		}
		p.clients[count%len(p.clients)].Produce(context.Background(), record, p.acknowledged)
	}
	p.sent <- count
}

func (p *producer) acknowledged(record *kgo.Record, err error) {
	if err != nil {
		select {
		case p.failed <- fmt.Errorf("a record was not acknowledged: %w", err):
		default:
		}
		return
	}
	p.once.Do(func() { close(p.first) })
	p.meter.completed.Add(1)
	p.meter.count(func() {
		elapsed := sinceStamp(record.Value)
		p.meter.acknowledged.add(elapsed)
		if p.meter.each != nil {
			// The writer keeps an error until it is flushed.
			_, _ = fmt.Fprintln(p.meter.each, time.Now().UnixMicro(), elapsed.Microseconds())
		}
	})
	p.spare.Put(record.Value)
}

// finish waits until all records are acknowledged, for as long as acknowledgements come, and tells how many there are.
func (p *producer) finish() (int, error) {
	defer p.close()
	flushed := make(chan int, 1)
	go func() {
		count := <-p.sent
		// Without a deadline it only ends when nothing is left.
		for _, client := range p.clients {
			_ = client.Flush(context.Background())
		}
		flushed <- count
	}()
	for before := int64(-1); ; {
		select {
		case err := <-p.failed:
			return 0, err
		case count := <-flushed:
			if acks := p.meter.completed.Load(); acks != int64(count) {
				return 0, fmt.Errorf("%d of %d records were acknowledged: %w", acks, count, <-p.failed)
			}
			return count, nil
		case <-time.After(patience):
			if p.meter.completed.Load() == before {
				return 0, fmt.Errorf("no record was acknowledged within %v, after %d", patience, before)
			}
			before = p.meter.completed.Load()
		}
	}
}

func fill(_ context.Context, o options) (report, error) {
	began := time.Now()
	p, err := startProducer(o, newMeter(), o.records)
	if err == nil {
		_, err = p.finish()
	}
	return report{Seconds: time.Since(began).Seconds()}, err
}

func produce(_ context.Context, o options) (report, error) {
	m := newMeter()
	if o.latencies == "" {
		result, _, err := produceMeasured(o, m)
		return result, err
	}
	file, err := os.Create(o.latencies)
	if err != nil {
		return report{}, err
	}
	m.each = bufio.NewWriter(file)
	result, _, err := produceMeasured(o, m)
	return result, errors.Join(err, m.each.Flush(), file.Close())
}

// produceMeasured also tells how many records were sent, those of the warm-up included.
func produceMeasured(o options, m *meter) (report, int, error) {
	p, err := startProducer(o, m, 0)
	if err != nil {
		return report{}, 0, err
	}
	result, err := m.measure(o)
	close(p.stop)
	count, unfinished := p.finish()
	if err == nil {
		err = unfinished
	}
	if err == nil && result.Latency == nil {
		err = errors.New("no record was acknowledged during the measurement")
	}
	return result, count, err
}
