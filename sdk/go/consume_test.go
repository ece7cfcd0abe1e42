package zms_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"zms"
)

var (
	errBad = errors.New("it is bad")
	soon   = zms.Backoff(time.Millisecond, time.Millisecond)
)

func assertOnceAndByKey(t *testing.T, deliveries []*zms.Delivery, count int) {
	t.Helper()
	last := map[int]int{}
	for _, n := range numbers(deliveries) {
		if previous, ok := last[n%7]; (ok && n != previous+7) || (!ok && n >= 7) {
			t.Fatalf("%d follows %d", n, previous)
		}
		last[n%7] = n
	}
	if len(deliveries) != count {
		t.Fatalf("%d calls for %d messages", len(deliveries), count)
	}
}

func TestAMigrationKeepsTheOrder(t *testing.T) {
	d := deploy(t, 4)
	seen, stop := d.consume("billing", nil, zms.ByKey(), zms.Workers(4))
	d.send(0, 100)
	seen.atLeast(100)
	migrated := make(chan error, 1)
	go func() { migrated <- d.sandbox.Migrate(d.ctx, "orders", "b") }()
	sent := 100
	for ; len(migrated) == 0; sent += 10 {
		d.send(sent, sent+10)
	}
	d.must(<-migrated)
	d.send(sent, sent+10)
	deliveries := seen.atLeast(sent + 10)
	d.must(stop())
	assertOnceAndByKey(t, deliveries, sent+10)
	if cluster := deliveries[len(deliveries)-1].Cluster; cluster != "b" {
		t.Error(cluster)
	}
}

func TestBatchesWorkWithEachOrdering(t *testing.T) {
	for _, ordering := range []string{"partition", "key", "unordered"} {
		t.Run(ordering, func(t *testing.T) {
			d := deploy(t, 2)
			d.send(0, 200)
			seen := &calls{T: t}
			d.start(func(ctx context.Context) error {
				return d.client.ConsumeBatches(ctx, "billing", 10, func(_ context.Context, batch []*zms.Delivery) error {
					if len(batch) > 10 {
						t.Error(len(batch))
					}
					if batch[0].Attempt == 1 && slices.Contains(numbers(batch), 50) {
						return errBad
					}
					seen.add(batch...)
					return nil
				}, zms.ConsumeSetting("ordering", ordering), soon)
			})
			deliveries := slices.Clone(seen.atLeast(200))
			if ordering == "unordered" {
				slices.SortFunc(deliveries, func(a, b *zms.Delivery) int { return number(a) - number(b) })
			}
			assertOnceAndByKey(t, deliveries, 200)
		})
	}
}

func TestUnorderedCallsOverlap(t *testing.T) {
	d := deploy(t, 1)
	d.send(0, 3)
	var running sync.WaitGroup
	running.Add(3)
	seen, stop := d.consume("billing", func(context.Context, *zms.Delivery) error {
		running.Done()
		running.Wait()
		return nil
	}, zms.Unordered(), zms.Workers(3))
	seen.atLeast(3)
	d.must(stop())
}

func TestEachKindOfFailureEndsAsADeadLetter(t *testing.T) {
	d := deploy(t, 1)
	d.addTopic("dlq.billing", 1, "letters")
	d.send(0, 7)
	failures := []func() error{
		func() error { return errBad },
		func() error { panic("on purpose") },
		func() error { runtime.Goexit(); return nil },
		func() error { return fmt.Errorf("wrapped: %w", zms.Permanent(errBad)) },
		func() error { return zms.DeadLetter(errBad) },
		func() error { return zms.RetryAfter(time.Millisecond, errBad) },
		func() error { return zms.Permanent(nil) },
	}
	seen, _ := d.consume("billing", func(_ context.Context, delivery *zms.Delivery) error {
		return failures[number(delivery)]()
	}, zms.Attempts(2), soon, zms.ThenDeadLetter())
	if got, want := numbers(seen.atLeast(11)), []int{0, 0, 1, 1, 2, 2, 3, 4, 5, 5, 6}; !slices.Equal(got, want) {
		t.Error(got)
	}
	letters, _ := d.consume("letters", nil)
	if reason := letters.atLeast(6)[1].Header("__zms.dlq.error"); !strings.Contains(string(reason), "on purpose") {
		t.Errorf("%q", reason)
	}
}

func TestAHandlersSendIsPermanentOnlyIfItsMessageIsTheCause(t *testing.T) {
	d := deploy(t, 1)
	d.send(0, 3)
	seen, _ := d.consume("billing", func(ctx context.Context, delivery *zms.Delivery) error {
		switch number(delivery) {
		case 0:
			_, err := d.client.SendBatch(ctx, "orders", []zms.Message{{Value: make([]byte, 2<<20)}})
			return fmt.Errorf("invoicing: %w", err)
		case 1:
			_, err := d.client.Send(ctx, "not a name", zms.Message{})
			return err
		}
		return nil
	}, zms.Attempts(2), soon, zms.ThenSkip())
	if got := numbers(seen.atLeast(4)); !slices.Equal(got, []int{0, 1, 1, 2}) {
		t.Error(got)
	}
}

func TestARetryTopicLetsLaterMessagesPass(t *testing.T) {
	d := deploy(t, 1)
	d.addTopic("retry.billing", 18, "retry.billing")
	d.send(0, 3)
	seen, _ := d.consume("billing", func(_ context.Context, delivery *zms.Delivery) error {
		if number(delivery) == 0 && delivery.Attempt == 1 {
			return zms.RetryAfter(time.Second, errBad)
		}
		return nil
	}, zms.ViaRetryTopic(), zms.ThenSkip())
	if got := numbers(seen.atLeast(4)); !slices.Equal(got, []int{0, 1, 2, 0}) {
		t.Error(got)
	}
}

func TestACallThatAShutdownCancelsIsNotCommitted(t *testing.T) {
	for name, result := range map[string]error{"success": nil, "failure": zms.Permanent(errBad)} {
		t.Run(name, func(t *testing.T) {
			d := deploy(t, 1)
			d.send(0, 2)
			seen, stop := d.consume("billing", func(ctx context.Context, _ *zms.Delivery) error {
				<-ctx.Done()
				return result
			}, zms.ThenSkip())
			seen.atLeast(1)
			d.must(stop())
			next, _ := d.consume("billing", nil)
			if first := number(next.atLeast(1)[0]); first != 0 {
				t.Errorf("the next member starts at %d", first)
			}
		})
	}
}

func TestAHandlerThatOutlastsTheShutdownIsReported(t *testing.T) {
	d := deploy(t, 1, zms.ShutdownTimeout(time.Second))
	d.send(0, 1)
	release := make(chan struct{})
	defer close(release)
	seen, stop := d.consume("billing", func(context.Context, *zms.Delivery) error {
		<-release
		return nil
	})
	seen.atLeast(1)
	matches(t, stop(), zms.ErrShutdown)
}

func TestEachBroadcastMemberGetsTheMessagesWithItsTags(t *testing.T) {
	d := deploy(t, 2)
	for _, tag := range []string{"paid", "other", "sent"} {
		_, err := d.client.Send(d.ctx, "orders", zms.Message{Key: []byte("k"), Tag: tag})
		d.must(err)
	}
	for range 2 {
		d.client = d.connect()
		seen, _ := d.consume("billing", nil, zms.Broadcast(), zms.Tags("paid", "sent"), zms.ConsumeSetting("consume_from", "earliest"))
		if second := seen.atLeast(2)[1]; string(second.Header("TAGS")) != "sent" {
			t.Errorf("%+v", second)
		}
	}
}
