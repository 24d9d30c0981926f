package main

import (
	"bufio"
	"context"
	"errors"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

type report struct {
	Seconds            float64 `json:"seconds"`
	WarmUpSeconds      float64 `json:"warm_up_seconds,omitempty"`
	CommitsPerSecond   float64 `json:"commits_per_second,omitempty"`
	RecordsPerSecond   float64 `json:"records_per_second,omitempty"`
	MegabytesPerSecond float64 `json:"megabytes_per_second,omitempty"`
	// DeliveredMegabytesPerSecond is the average of the consumers.
	DeliveredMegabytesPerSecond float64 `json:"delivered_megabytes_per_second,omitempty"`
	// CompressedShare is the size of the batches, as a share of their uncompressed size.
	CompressedShare float64  `json:"compressed_share,omitempty"`
	Latency         *latency `json:"latency_ms,omitempty"`
	EndToEnd        *latency `json:"end_to_end_ms,omitempty"`
	BareSync        *latency `json:"bare_sync_ms,omitempty"`
	Batches         int64    `json:"batches,omitempty"`
	Requests        int64    `json:"requests,omitempty"`
	Brokers         *usage   `json:"brokers,omitempty"`
}

// latency is in milliseconds.
type latency struct {
	P50  float64 `json:"p50"`
	P99  float64 `json:"p99"`
	P999 float64 `json:"p999"`
}

const (
	bucket  = 10 * time.Microsecond
	buckets = int(time.Minute / bucket)
)

// histogram counts times by steps of 10 µs. It needs no memory while it counts, which would disturb the measurement.
type histogram struct {
	counts []uint32
	total  int64
}

func newHistogram() histogram { return histogram{counts: make([]uint32, buckets)} }

// add takes a minute for anything longer.
func (h *histogram) add(elapsed time.Duration) {
	h.counts[min(int(elapsed/bucket), buckets-1)]++
	h.total++
}

func (h *histogram) latency() *latency {
	if h.total == 0 {
		return nil
	}
	return &latency{P50: h.rank(0.5), P99: h.rank(0.99), P999: h.rank(0.999)}
}

func (h *histogram) rank(share float64) float64 {
	var seen int64
	for index, count := range h.counts {
		seen += int64(count)
		if float64(seen) >= share*float64(h.total) {
			return (time.Duration(index) * bucket).Seconds() * 1000
		}
	}
	return time.Minute.Seconds() * 1000
}

// meter counts the acknowledgements and receipts that come while it is running.
type meter struct {
	mutex                    sync.Mutex
	running                  bool
	acknowledged             histogram
	received                 histogram
	batches, requests        int64
	compressed, uncompressed int64
	// completed counts acknowledgements even while the meter is stopped.
	completed atomic.Int64
	// each gets a line for every acknowledgement, if it is set.
	each *bufio.Writer
}

func newMeter() *meter {
	return &meter{acknowledged: newHistogram(), received: newHistogram()}
}

func (m *meter) count(add func()) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if m.running {
		add()
	}
}

func (m *meter) run(running bool) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	m.running = running
}

// OnProduceBatchWritten is called by franz-go for each acknowledged batch.
func (m *meter) OnProduceBatchWritten(_ kgo.BrokerMetadata, _ string, _ int32, batch kgo.ProduceBatchMetrics) {
	m.count(func() {
		m.batches++
		m.compressed += int64(batch.CompressedBytes)
		m.uncompressed += int64(batch.UncompressedBytes)
	})
}

// OnBrokerWrite is called by franz-go for each request; key 0 is Produce.
func (m *meter) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == 0 {
		m.count(func() { m.requests++ })
	}
}

// wait ends after the time, or at SIGINT.
func wait(length time.Duration) {
	interrupted, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	select {
	case <-time.After(length):
	case <-interrupted.Done():
	}
}

// measure runs the meter for the time of the measurement, and watches the brokers meanwhile.
func (m *meter) measure(o options) (report, error) {
	started := time.Now()
	if err := m.warmUp(o); err != nil {
		return report{}, err
	}
	before, err := watch(o.pids)
	if err != nil {
		return report{}, err
	}
	endSyncLoop := startSyncLoop(o.syncIn)
	began := time.Now()
	m.run(true)
	wait(o.time)
	m.run(false)
	seconds := time.Since(began).Seconds()
	bytes := m.acknowledged.total * int64(o.bytes)
	usage, err := before.until(bytes, m.batches)
	bareSync, syncErr := endSyncLoop()
	return report{
		BareSync:                    bareSync,
		Seconds:                     seconds,
		WarmUpSeconds:               began.Sub(started).Seconds(),
		RecordsPerSecond:            float64(m.acknowledged.total) / seconds,
		MegabytesPerSecond:          float64(bytes) / seconds / 1e6,
		DeliveredMegabytesPerSecond: float64(m.received.total*int64(o.bytes)) / float64(max(o.groups, 1)) / seconds / 1e6,
		CompressedShare:             float64(m.compressed) / float64(max(m.uncompressed, 1)),
		Latency:                     m.acknowledged.latency(),
		EndToEnd:                    m.received.latency(),
		Batches:                     m.batches,
		Requests:                    m.requests,
		Brokers:                     usage,
	}, errors.Join(err, syncErr)
}
