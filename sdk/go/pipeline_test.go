package zms_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"zms"
)

func TestOutputsKeepTheirOrderAndGetIdsOfTheirOwn(t *testing.T) {
	d := deploy(t, 1)
	d.addTopic("items", 1, "shipping")
	d.send(0, 100)
	d.start(func(ctx context.Context) error {
		return d.client.ConsumeTopics(ctx, "billing", zms.Handlers{
			"orders": zms.JSON(func(ctx context.Context, order int, delivery *zms.Delivery) error {
				copied := *delivery
				delivery.Send(ctx, "items", zms.Message{Value: delivery.Value, Headers: delivery.Headers})
				copied.Send(ctx, "items", zms.Message{Value: delivery.Value})
				if order == 50 && delivery.Attempt == 1 {
					return errors.New("the outputs of this call are dropped")
				}
				return nil
			}),
		})
	})
	d.must(d.client.CaughtUp(d.ctx, "billing"))
	seen, _ := d.consume("shipping", nil, zms.ReadyWhenCaughtUp())
	d.must(d.client.CaughtUp(d.ctx, "shipping"))
	items, ids := seen.atLeast(0), map[string]bool{}
	for _, item := range items {
		ids[item.ID] = true
	}
	if len(items) != 200 || len(ids) != 200 || !slices.IsSorted(numbers(items)) {
		t.Error(len(ids), numbers(items))
	}
}

func TestEachDeliveryOfABatchHasItsOwnOutputs(t *testing.T) {
	d := deploy(t, 1)
	d.addTopic("items", 1, "shipping")
	d.send(0, 30)
	d.start(func(ctx context.Context) error {
		return d.client.ConsumeBatches(ctx, "billing", 7, func(ctx context.Context, batch []*zms.Delivery) error {
			for _, order := range slices.Backward(batch) {
				order.Send(ctx, "items", zms.Message{Value: order.Value})
			}
			return nil
		})
	})
	seen, _ := d.consume("shipping", nil)
	if got := numbers(seen.atLeast(30)); !slices.IsSorted(got) {
		t.Error(got)
	}
}

func TestATypedHandlerIsTestedWithoutABroker(t *testing.T) {
	var tombstones atomic.Int32
	handler := zms.JSON(func(ctx context.Context, order *struct{ ID int }, delivery *zms.Delivery) error {
		if order == nil {
			tombstones.Add(1)
		}
		delivery.Send(ctx, "invoices", zms.Message{Value: delivery.Value})
		return nil
	})
	order := &zms.Delivery{Value: []byte(`{"id": 7}`)}
	if err := handler(t.Context(), order); err != nil || len(order.Outputs()) != 1 {
		t.Error(err, order.Outputs())
	}
	if handler(t.Context(), &zms.Delivery{}) != nil || tombstones.Load() != 1 {
		t.Error("a pointer takes a tombstone")
	}
	byValue := zms.JSON(func(context.Context, int, *zms.Delivery) error { return nil })
	if byValue(t.Context(), &zms.Delivery{}) == nil || byValue(t.Context(), order) == nil {
		t.Error("a tombstone or an object was decoded as a number")
	}
}

func TestCaughtUpReturnsTheErrorOfAConsumerThatCannotStart(t *testing.T) {
	d := deploy(t, 1)
	d.consume("billing", nil, zms.Topics("ordres"))
	if err := d.client.CaughtUp(d.ctx, "billing"); err == nil || errors.Is(err, context.DeadlineExceeded) {
		t.Error(err)
	}
}

func TestCancelledCallsForUnknownNamesLeaveNothingBehind(t *testing.T) {
	d := deploy(t, 1, zms.ShutdownTimeout(time.Second))
	short, cancel := context.WithTimeout(d.ctx, 100*time.Millisecond)
	defer cancel()
	_, err := d.client.Send(short, "ordres", zms.Message{})
	matches(t, err, zms.ErrNotSent, context.DeadlineExceeded)
	_, stop := d.consume("biling", nil)
	d.must(stop())
	d.must(d.client.Close())
}
