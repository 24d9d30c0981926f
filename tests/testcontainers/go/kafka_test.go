// Testcontainers for Go starts the image, with and without a chosen cluster id.
package kafka_test

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/kafka"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestDefaults(t *testing.T) {
	writeAndRead(t, start(t))
}

func TestClusterID(t *testing.T) {
	client := start(t, kafka.WithClusterID("test-cluster"))
	writeAndRead(t, client)
	metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), client)
	require.NoError(t, err)
	require.Equal(t, "test-cluster", *metadata.ClusterID)
}

func start(t *testing.T, options ...testcontainers.ContainerCustomizer) *kgo.Client {
	container, err := kafka.Run(t.Context(), os.Getenv("IMAGE"), options...)
	// The module's shell does not pass SIGTERM on, so there is no point in waiting for a clean stop.
	testcontainers.CleanupContainer(t, container, testcontainers.StopTimeout(0))
	require.NoError(t, err)
	brokers, err := container.Brokers(t.Context())
	require.NoError(t, err)
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.AllowAutoTopicCreation(),
		kgo.ConsumerGroup("readers"), kgo.ConsumeTopics("orders"))
	require.NoError(t, err)
	t.Cleanup(client.Close)
	return client
}

func writeAndRead(t *testing.T, client *kgo.Client) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.NoError(t, client.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte("hello")}).FirstErr())
	fetches := client.PollFetches(ctx)
	require.NoError(t, fetches.Err())
	require.Len(t, fetches.Records(), 1)
	require.Equal(t, "hello", string(fetches.Records()[0].Value))
}
