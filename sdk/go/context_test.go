package zms_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"zms"
)

func TestAHandlerCanPassItsContextOnDuringAShutdown(t *testing.T) {
	d := deploy(t, 1, zms.ShutdownTimeout(patience))
	d.addTopic("invoices", 1, "mailing")
	d.send(0, 2)
	seen, stop := d.consume("billing", func(ctx context.Context, delivery *zms.Delivery) error {
		<-zms.Stopping(ctx)
		_, err := d.client.Send(ctx, "invoices", zms.Message{Value: delivery.Value})
		return err
	})
	seen.atLeast(1)
	d.must(stop())
	next, _ := d.consume("billing", nil)
	if first := number(next.atLeast(1)[0]); first != 1 {
		t.Errorf("the next member starts at %d", first)
	}
}

func TestAFailureAfterTheEarlySignalIsLeftToTheNextOwner(t *testing.T) {
	d := deploy(t, 1, zms.ShutdownTimeout(patience))
	d.send(0, 2)
	seen, stop := d.consume("billing", func(ctx context.Context, _ *zms.Delivery) error {
		<-zms.Stopping(ctx)
		if ctx.Err() != nil || zms.Group(ctx) != "billing" {
			t.Error(ctx.Err(), zms.Group(ctx))
		}
		return zms.Permanent(errBad)
	}, zms.ThenSkip())
	seen.atLeast(1)
	d.must(stop())
	next, _ := d.consume("billing", nil)
	if first := number(next.atLeast(1)[0]); first != 0 {
		t.Errorf("the next member starts at %d", first)
	}
}

func TestTheContextEndsAtTheDrainLimitOfARebalance(t *testing.T) {
	d := deploy(t, 1)
	d.send(0, 1)
	options := []zms.ConsumeOption{
		zms.ConsumeSetting("drain_limit", "2s"),
		zms.ConsumeSetting("properties.partition.assignment.strategy", "range"),
	}
	ended := make(chan struct{}, 2)
	seen, _ := d.consume("billing", func(ctx context.Context, _ *zms.Delivery) error {
		<-ctx.Done()
		ended <- struct{}{}
		return nil
	}, options...)
	seen.atLeast(1)
	other := d.connect()
	d.start(func(ctx context.Context) error {
		return other.Consume(ctx, "billing", func(context.Context, *zms.Delivery) error { return nil }, options...)
	})
	eventually(t, "the end of the context", func() bool { return len(ended) > 0 })
}

func TestATimeoutEndsTheContextAndFailsTheAttempt(t *testing.T) {
	d := deploy(t, 1)
	d.addTopic("dlq.billing", 1, "letters")
	d.send(0, 1)
	seen, _ := d.consume("billing", func(ctx context.Context, _ *zms.Delivery) error {
		<-ctx.Done()
		if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
			t.Error(ctx.Err())
		}
		return ctx.Err()
	}, zms.HandlerTimeout(20*time.Millisecond), zms.Attempts(2), soon, zms.ThenDeadLetter())
	seen.atLeast(2)
	letters, _ := d.consume("letters", nil)
	if reason := letters.atLeast(1)[0].Header("__zms.dlq.error"); !strings.Contains(string(reason), "timed out after 20ms") {
		t.Errorf("%q", reason)
	}
}
