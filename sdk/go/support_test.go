package zms_test

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"zms"
)

const patience = time.Minute

// deployment is a sandbox with the topic orders on cluster a, and its group billing.
type deployment struct {
	*testing.T
	ctx     context.Context
	sandbox *zms.Sandbox
	client  *zms.Client
}

func deploy(t *testing.T, partitions int32, options ...zms.Option) *deployment {
	t.Parallel()
	ctx, cancel := context.WithTimeout(context.Background(), 2*patience)
	t.Cleanup(cancel)
	d := &deployment{T: t, ctx: ctx}
	var err error
	d.sandbox, err = zms.NewSandbox(ctx, "a", "b")
	d.must(err)
	d.addTopic("orders", partitions, "billing")
	d.client = d.connect(options...)
	return d
}

func (d *deployment) must(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

func (d *deployment) addTopic(topic string, partitions int32, group string) {
	d.must(d.sandbox.AddTopic(d.ctx, topic, partitions, "a"))
	d.must(d.sandbox.AddGroup(d.ctx, group, topic))
}

func (d *deployment) connect(options ...zms.Option) *zms.Client {
	client, err := d.sandbox.Connect(d.ctx, options...)
	d.must(err)
	d.Cleanup(func() { _ = client.Close() })
	return client
}

// send sends the numbers from first up to end, over seven keys.
func (d *deployment) send(first, end int) {
	d.Helper()
	var messages []zms.Message
	for number := first; number < end; number++ {
		messages = append(messages, zms.Message{Key: []byte{byte(number % 7)}, Value: []byte(strconv.Itoa(number))})
	}
	_, err := d.client.SendBatch(d.ctx, "orders", messages)
	d.must(err)
}

// start runs a consumer, and returns the function that stops it.
func (d *deployment) start(consume func(context.Context) error) (stop func() error) {
	ctx, cancel := context.WithCancel(d.ctx)
	ended := make(chan error, 1)
	go func() { ended <- consume(ctx) }()
	stop = sync.OnceValue(func() error {
		cancel()
		return <-ended
	})
	d.Cleanup(func() { _ = stop() })
	return stop
}

// consume records each call, and then calls handler unless that is nil.
func (d *deployment) consume(group string, handler zms.Handler, options ...zms.ConsumeOption) (*calls, func() error) {
	seen := &calls{T: d.T}
	return seen, d.start(func(ctx context.Context) error {
		return d.client.Consume(ctx, group, func(ctx context.Context, delivery *zms.Delivery) error {
			seen.add(delivery)
			if handler == nil {
				return nil
			}
			return handler(ctx, delivery)
		}, options...)
	})
}

type calls struct {
	*testing.T
	lock       sync.Mutex
	deliveries []*zms.Delivery
}

func (c *calls) add(deliveries ...*zms.Delivery) {
	c.lock.Lock()
	defer c.lock.Unlock()
	c.deliveries = append(c.deliveries, deliveries...)
}

func (c *calls) atLeast(count int) (deliveries []*zms.Delivery) {
	c.Helper()
	eventually(c.T, strconv.Itoa(count)+" calls", func() bool {
		c.lock.Lock()
		defer c.lock.Unlock()
		deliveries = c.deliveries
		return len(deliveries) >= count
	})
	return deliveries
}

func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

func number(delivery *zms.Delivery) int {
	n, _ := strconv.Atoi(string(delivery.Value))
	return n
}

func numbers(deliveries []*zms.Delivery) (all []int) {
	for _, delivery := range deliveries {
		all = append(all, number(delivery))
	}
	return all
}
