// Command franz-bench measures a Kafka cluster with the client franz-go. scripts/beside-kafka starts the clusters,
// creates the topics and runs this program, which prints one JSON object.
//
//	franz-bench produce   one idempotent producer, acks=all, records spread over the partitions in turn
//	franz-bench tail      the same, and a consumer or some groups that read the records as they come; the topic must be new
//	franz-bench read      fills the new topic with records and reads them from its start, again and again
//	franz-bench behind    a consumer starts ten seconds after the producer, and reads that backlog while the writes continue
//	franz-bench fill      only sends a number of records
//	franz-bench idle      only watches the processes of the brokers
//	franz-bench transactions   one producer commits transactions of 100 records, back to back
//
// What is not a flag has franz-go's default, such as the 50,000 records that its producer holds at most.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// patience is how long the cluster may take for what should take no time, such as the first acknowledgement.
const patience = 60 * time.Second

var codecs = map[string]kgo.CompressionCodec{
	"none": kgo.NoCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
}

type options struct {
	brokers     string
	topic       string
	bytes       int
	batchBytes  int
	rate        float64
	records     int
	keys        int
	linger      time.Duration
	warmUp      time.Duration
	warmUpsMax  int
	time        time.Duration
	pids        []int
	tls         *tls.Config
	latencies   string
	syncIn      string
	producers   int
	groups      int
	json        bool
	compression kgo.CompressionCodec
	login       scram.Auth
}

func parse(arguments []string) (options, error) {
	var o options
	var pids, ca, compression, login string
	flags := flag.NewFlagSet("franz-bench", flag.ExitOnError)
	flags.StringVar(&o.brokers, "brokers", "localhost:9092", "HOST:PORT of one or more brokers, separated by commas")
	flags.StringVar(&o.topic, "topic", "franz-bench", "the topic, which must exist")
	flags.IntVar(&o.bytes, "bytes", 1024, "the size of a record's value")
	flags.IntVar(&o.batchBytes, "batch-bytes", 1_000_012, "the largest batch")
	flags.Float64Var(&o.rate, "rate", 0, "records per second; 0 is full speed")
	flags.IntVar(&o.records, "records", 1_000_000, "for read and fill: how many records the topic gets")
	flags.IntVar(&o.keys, "keys", 0, "each record gets one of so many keys, at random; 0 is no key")
	flags.IntVar(&o.producers, "producers", 1, "how many producers share the records, each with its own connections")
	flags.IntVar(&o.groups, "groups", 0, "for tail: how many consumer groups read every record; 0 is one consumer without a group")
	flags.BoolVar(&o.json, "json", false, "values look like JSON instead of being zeros")
	flags.StringVar(&compression, "compression", "none", "none, lz4 or zstd")
	flags.StringVar(&login, "scram", "", "USER:PASSWORD for SCRAM-SHA-512")
	flags.DurationVar(&o.linger, "linger", 5*time.Millisecond, "how long the producer waits for more records of a batch")
	flags.DurationVar(&o.warmUp, "warm-up", 3*time.Second, "the time under load before the measurement")
	flags.IntVar(&o.warmUpsMax, "warm-ups-max", 1, "repeats the warm-up until the cluster is steady, at most this many times")
	flags.DurationVar(&o.time, "time", 15*time.Second, "the time of the measurement; SIGINT ends it earlier")
	flags.StringVar(&o.latencies, "latencies", "", "for produce: a file that gets the time and latency of each acknowledgement, in µs")
	flags.StringVar(&o.syncIn, "sync-in", "", "a directory in which a bare sync loop runs during the measurement")
	flags.StringVar(&pids, "pids", "", "the processes of the brokers, separated by commas")
	flags.StringVar(&ca, "ca", "", "a PEM file with the CAs of the brokers; with it, connections use TLS")
	if err := flags.Parse(arguments); err != nil {
		return o, err
	}
	for _, text := range strings.FieldsFunc(pids, func(c rune) bool { return c == ',' }) {
		pid, err := strconv.Atoi(text)
		if err != nil {
			return o, fmt.Errorf("-pids: %q is no process id", text)
		}
		o.pids = append(o.pids, pid)
	}
	if ca != "" {
		text, err := os.ReadFile(ca)
		if err != nil {
			return o, err
		}
		o.tls = &tls.Config{RootCAs: x509.NewCertPool()}
		if !o.tls.RootCAs.AppendCertsFromPEM(text) {
			return o, fmt.Errorf("-ca: %s has no certificate", ca)
		}
	}
	o.login.User, o.login.Pass, _ = strings.Cut(login, ":")
	var known bool
	o.compression, known = codecs[compression]
	switch {
	case !known:
		return o, fmt.Errorf("-compression: %q is not none, lz4 or zstd", compression)
	case o.producers < 1 || o.groups < 0:
		return o, errors.New("-producers must be positive, and -groups must not be negative")
	case flags.NArg() > 0:
		return o, fmt.Errorf("unknown argument %q", flags.Arg(0))
	case o.bytes < stampBytes:
		return o, fmt.Errorf("-bytes is at least %d: a record carries the time when it was sent", stampBytes)
	case o.rate < 0 || o.records < 1 || o.time <= 0:
		return o, errors.New("-rate must not be negative, and -records and -time must be positive")
	}
	return o, nil
}

func (o options) client(more ...kgo.Opt) (*kgo.Client, error) {
	more = append(more, kgo.SeedBrokers(strings.Split(o.brokers, ",")...))
	if o.tls != nil {
		more = append(more, kgo.DialTLSConfig(o.tls))
	}
	if o.login.User != "" {
		more = append(more, kgo.SASL(o.login.AsSha512Mechanism()))
	}
	return kgo.NewClient(more...)
}

// idle lets the brokers settle for the time of the warm-up, then watches them.
func idle(_ context.Context, o options) (report, error) {
	time.Sleep(o.warmUp)
	before, err := watch(o.pids)
	if err != nil {
		return report{}, err
	}
	time.Sleep(o.time)
	usage, err := before.until(0, 0)
	return report{Seconds: o.time.Seconds(), Brokers: usage}, err
}

func main() {
	measurements := map[string]func(context.Context, options) (report, error){
		"produce": produce, "tail": tail, "read": read, "behind": behind,
		"fill": fill, "idle": idle, "transactions": transactions,
	}
	if len(os.Args) < 2 || measurements[os.Args[1]] == nil {
		fmt.Fprintln(os.Stderr, "usage: franz-bench produce|tail|read|behind|fill|idle|transactions [-help] [FLAG…]")
		os.Exit(2)
	}
	o, err := parse(os.Args[2:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "franz-bench:", err)
		os.Exit(2)
	}
	result, err := measurements[os.Args[1]](context.Background(), o)
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(result)
	}
	if err != nil {
		fmt.Fprintf(os.Stderr, "franz-bench %s: %v\n", os.Args[1], err)
		os.Exit(1)
	}
}
