package main

import (
	"strings"
	"testing"

	"github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"zms"
)

func TestEachClientKeepsItsOwnLibrdkafka(t *testing.T) {
	// With shared symbols, it would report the version in the SDK's archive, or the SDK would get this one.
	if _, version := kafka.LibraryVersion(); !strings.HasPrefix(version, "2.14.1") {
		t.Errorf("confluent-kafka-go has librdkafka %s", version)
	}
	cluster, err := kafka.NewMockCluster(1)
	must(err)
	defer cluster.Close()
	newConfluent(job{Bootstrap: cluster.BootstrapServers(), Topic: "orders"}).send(nil, nil, "1")

	sandbox, err := zms.NewSandbox(t.Context(), "a")
	must(err)
	must(sandbox.AddTopic(t.Context(), "orders", 1, "a"))
	client, err := sandbox.Connect(t.Context())
	must(err)
	(&ours{job{Topic: "orders"}, client}).send(nil, nil, "1")
	must(client.Close())
}
