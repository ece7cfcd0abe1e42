package zms_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"zms"
)

func TestTopicsAreNeededWithoutARegistryAndMustAgreeWithOne(t *testing.T) {
	d := deploy(t, 1)
	expect := func(err error, words string) {
		t.Helper()
		if !errors.Is(err, zms.ErrConfig) || !strings.Contains(err.Error(), words) {
			t.Error(words, err)
		}
	}
	handler := func(context.Context, *zms.Delivery) error { return nil }
	expect(d.client.Consume(d.ctx, "billing", handler, zms.Topics("orders", "refunds")), "topics orders,refunds")

	_, err := zms.Connect(d.ctx, "zookeeper.invalid:2181", zms.Kafka("kafka.invalid:9092"))
	expect(err, "both ZooKeeper's address")
	client, err := zms.Connect(d.ctx, "", zms.Kafka("kafka.invalid:9092"))
	d.must(err)
	expect(client.Consume(d.ctx, "billing", handler), "must name its topics")
	d.must(client.Close())
}
