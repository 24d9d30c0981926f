// The counterpart of tests/validation/refused.py. Arguments: BOOTSTRAP TOPIC
package main

import (
	"context"
	"encoding/json"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
)

var ctx = context.Background()

func succeeds(err error) bool {
	if err != nil {
		log.Print(err)
	}
	return err == nil
}

func sends(client *kgo.Client, value []byte) bool {
	return succeeds(client.ProduceSync(ctx, &kgo.Record{Value: value}).FirstErr())
}

// Returns a producer whose second record was refused.
func refused(transactional ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(transactional, kgo.SeedBrokers(os.Args[1]), kgo.DefaultProduceTopic(os.Args[2]))...)
	if err == nil && len(transactional) > 0 {
		err = client.BeginTransaction()
	}
	if !succeeds(err) || !sends(client, nil) || sends(client, []byte("invalid")) {
		log.Fatal("expected one stored record and one refusal")
	}
	return client
}

func main() {
	continues := sends(refused(), nil)
	commits := succeeds(refused(kgo.TransactionalID(os.Args[2]+"-commit")).EndTransaction(ctx, kgo.TryCommit))
	client := refused(kgo.TransactionalID(os.Args[2] + "-abort"))
	recovers := succeeds(client.EndTransaction(ctx, kgo.TryAbort)) && succeeds(client.BeginTransaction()) &&
		sends(client, nil) && succeeds(client.EndTransaction(ctx, kgo.TryCommit))
	json.NewEncoder(os.Stdout).Encode(map[string]bool{"continues": continues, "commits": commits, "recovers": recovers})
}
