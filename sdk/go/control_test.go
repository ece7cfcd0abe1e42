package zms_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"zms"
)

func TestAConsumerThatPausesAtItsAssignmentHandlesOnlyTheOtherPartition(t *testing.T) {
	d := deploy(t, 2)
	sendTo := func(partition int32) {
		_, err := d.client.Send(d.ctx, "orders", zms.Message{Partition: &partition})
		d.must(err)
	}
	sendTo(0)
	sendTo(1)
	seen, _ := d.consume("billing", nil, zms.OnAssignment(func(context.Context, zms.AssignmentChange) error {
		return d.client.Pause("billing", 0)
	}))
	seen.atLeast(1)
	sendTo(1)
	if all := seen.atLeast(2); all[0].Partition != 1 || all[1].Partition != 1 {
		t.Errorf("%+v %+v", all[0], all[1])
	}
	d.must(d.client.Resume("billing", 0))
	if last := seen.atLeast(3)[2]; last.Partition != 0 {
		t.Errorf("%+v", last)
	}
	matches(t, d.client.Pause("other"), zms.ErrSubscription)
	matches(t, d.client.Pause("billing", -1), zms.ErrConfig)
}

func TestAHandlerCanSeekWithItsOwnContext(t *testing.T) {
	d := deploy(t, 1)
	d.send(0, 4)
	results := make(chan string, 1)
	seen, _ := d.consume("billing", func(ctx context.Context, delivery *zms.Delivery) error {
		if delivery.Offset == 0 {
			results <- fmt.Sprint(d.client.Seek(ctx, "billing", "", 0, zms.AtOffset(3)))
		}
		return nil
	})
	if got := numbers(seen.atLeast(2)); !slices.Equal(got, []int{0, 3}) {
		t.Error(got)
	}
	if result := <-results; result != "3 <nil>" {
		t.Error(result)
	}
}

func TestASeekRepeatsMessages(t *testing.T) {
	d := deploy(t, 1)
	d.send(0, 3)
	seen, _ := d.consume("billing", nil)
	seen.atLeast(3)
	if offset, err := d.client.Seek(d.ctx, "billing", "", 0, zms.AtOffset(1)); offset != 1 || err != nil {
		t.Fatal(offset, err)
	}
	if got := numbers(seen.atLeast(5)); !slices.Equal(got, []int{0, 1, 2, 1, 2}) {
		t.Error(got)
	}
	if _, err := d.client.Seek(d.ctx, "billing", "orders", 7, zms.Earliest); zms.KindOf(err) != "not_assigned" {
		t.Error(err)
	}
	_, err := d.client.Seek(d.ctx, "billing", "", 0, zms.AtOffset(-1))
	matches(t, err, zms.ErrConfig)
}

func TestAFailedAssignmentCallbackIsRepeatedBeforeAnyHandler(t *testing.T) {
	d := deploy(t, 2)
	d.send(0, 1)
	events := make(chan string, 10)
	seen, stop := d.consume("billing", func(context.Context, *zms.Delivery) error {
		events <- "handled"
		return nil
	}, zms.OnAssignment(func(_ context.Context, change zms.AssignmentChange) error {
		if events <- fmt.Sprint(change); len(events) == 1 {
			panic("on purpose")
		}
		return nil
	}))
	seen.atLeast(1)
	d.must(stop())
	close(events)
	var got []string
	for event := range events {
		got = append(got, event)
	}
	assigned := "{assigned a orders [0 1]}"
	if !slices.Equal(got, []string{assigned, assigned, "handled", "{revoked a orders [0 1]}"}) {
		t.Error(got)
	}
}

func TestSendErrorsHaveAKind(t *testing.T) {
	d := deploy(t, 1, zms.Setting("resolve_timeout", "2s"))
	for kind, message := range map[string]zms.Message{
		"too_large":   {Value: make([]byte, 2<<20)},
		"unsupported": {DeliverAt: time.Now().Add(time.Hour)},
		"rejected":    {Headers: []zms.Header{{Name: "a\x00b"}}},
	} {
		if _, err := d.client.Send(d.ctx, "orders", message); zms.KindOf(err) != kind {
			t.Error(kind, zms.KindOf(err), err)
		}
	}
	if _, err := d.client.Send(d.ctx, "orders", zms.Message{DelayLevel: 3}); zms.KindOf(err) != "unsupported" {
		t.Error("Kafka has no delay levels:", err)
	}
	if _, err := d.client.Send(d.ctx, "unknown", zms.Message{}); zms.KindOf(err) != "unregistered" {
		t.Error(err)
	}
}
