package zms

// #include "zms.h"
import "C"

import (
	"context"
	"fmt"
	"runtime"
	"strconv"
	"sync"
)

// Handler handles one message. An error or a panic is a failed attempt, which the consumer retries; see also
// [Permanent], [DeadLetter] and [RetryAfter].
//
// The context has the values of the one passed to Consume, and the handler can pass it on. At a shutdown or a
// rebalance, it lasts until shortly before the [ShutdownTimeout] or the setting drain_limit runs out. It also
// ends at the [HandlerTimeout], at a seek, and when another member may own the partition already.
type Handler func(ctx context.Context, delivery *Delivery) error

// BatchHandler is a [Handler] for several messages of one partition. Its result applies to all of them. After
// a [Permanent] error it gets each message by itself, so that only the bad one fails.
type BatchHandler func(ctx context.Context, deliveries []*Delivery) error

type groupKey struct{}

// Group returns the consumer's group for the context of a handler or an assignment callback, and otherwise "".
func Group(ctx context.Context) string {
	group, _ := ctx.Value(groupKey{}).(string)
	return group
}

type logIDsKey struct{}

// LogIDs returns the texts under which a service stores offsets; see [StartOffsets]. Each names one partition
// of one copy of the topic. A handler's context has one for each of its deliveries, and that of an assignment
// callback has one for each of its partitions, in the same order. For any other context the result is nil.
func LogIDs(ctx context.Context) []string {
	ids, _ := ctx.Value(logIDsKey{}).([]string)
	return ids
}

func withLogIDs(ctx context.Context, ids []string) context.Context {
	return context.WithValue(ctx, logIDsKey{}, ids)
}

type stoppingKey struct{}

// Stopping returns a channel that is closed when the consumer starts to give up the partition of a handler's
// message. A long handler can use it to end early. If it then returns nil, it has still succeeded. An error
// does not count as an attempt, and the partition's next owner gets the message.
//
// For a context that is not a handler's, the channel is never closed.
func Stopping(ctx context.Context) <-chan struct{} {
	stopping, _ := ctx.Value(stoppingKey{}).(chan struct{})
	return stopping
}

var errNoHandler = &failure{"config", "the handler is nil", []error{ErrConfig}}

// Consume joins a group and calls handler for its messages, on several goroutines.
//
// When ctx ends, it waits for the running handlers, commits, leaves the group and returns nil. It also
// returns nil once the client is closed. It returns an error if it cannot start, if the consumer fails, or if
// the shutdown is incomplete.
func (c *Client) Consume(ctx context.Context, group string, handler Handler, options ...ConsumeOption) error {
	if handler == nil {
		return errNoHandler
	}
	return c.consume(ctx, group, options, func(ctx context.Context, encoded decoder, w *worker) error {
		delivery := encoded.delivery(&w.names, w.outbox.ref(0))
		ctx = withLogIDs(ctx, []string{delivery.LogID})
		if c.tracer == nil {
			return handler(ctx, delivery)
		}
		return c.traced(ctx, []*Delivery{delivery}, func(ctx context.Context) error { return handler(ctx, delivery) })
	})
}

// ConsumeBatches is like [Client.Consume], for batches of 1 to limit messages.
func (c *Client) ConsumeBatches(
	ctx context.Context, group string, limit int, handler BatchHandler, options ...ConsumeOption,
) error {
	if handler == nil {
		return errNoHandler
	}
	options = append([]ConsumeOption{consumeOption("batch", strconv.Itoa(limit))}, options...)
	return c.consume(ctx, group, options, func(ctx context.Context, encoded decoder, w *worker) error {
		var deliveries []*Delivery
		var logIDs []string
		for len(encoded) > 0 {
			delivery := encoded.delivery(&w.names, w.outbox.ref(len(deliveries)))
			deliveries, logIDs = append(deliveries, delivery), append(logIDs, delivery.LogID)
		}
		ctx = withLogIDs(ctx, logIDs)
		if c.tracer == nil {
			return handler(ctx, deliveries)
		}
		return c.traced(ctx, deliveries, func(ctx context.Context) error { return handler(ctx, deliveries) })
	})
}

// consumer is the state that the workers of one subscription share.
type consumer struct {
	handle encodedHandler
	tracer Tracer
	// parent ends after the subscription.
	parent context.Context
	// contexts has the context of each running assignment.
	contexts sync.Map
}

type encodedHandler func(context.Context, decoder, *worker) error

func (c *Client) consume(
	ctx context.Context, group string, options []ConsumeOption, handle encodedHandler,
) (err error) {
	defer runtime.KeepAlive(c)
	end := c.running.start(group)
	defer func() { end(err) }()
	var settings []string
	for _, option := range options {
		option(&settings)
	}
	parent, cancel := context.WithCancel(context.WithValue(context.WithoutCancel(ctx), groupKey{}, group))
	defer cancel()
	// Handlers and callbacks may pause or seek, so they wait until the client knows the subscription.
	isKnown, markKnown := context.WithCancel(parent)
	defer markKnown()
	shared := &consumer{handle: handle, tracer: c.tracer, parent: parent}
	workers := register(receiver{lasting: true, receive: func(r result) {
		context.AfterFunc(isKnown, func() { startWorker(shared, (*C.ZmsWorker)(r.handle)) })
	}})
	defer unregister(workers)
	all, settings := takeCallbacks(settings)
	var assignments *C.uint64_t
	if all.onAssignment != nil || all.startOffsets != nil {
		token := register(receiver{lasting: true, receive: func(r result) {
			context.AfterFunc(isKnown, func() { callBack(parent, all, r) })
		}})
		defer unregister(token)
		assignments = &token
	}

	started, err := call(ctx, func(token C.uint64_t) *C.ZmsTask {
		return C.zms_subscribe(token, c.handle, textSlice(group), slice(encoder{}.texts(settings)), workers, assignments)
	})
	if err != nil && err == ctx.Err() {
		// A shutdown is no failure, but a deadline may hide a misspelt group.
		if err == context.Canceled {
			return nil
		}
		return fmt.Errorf("zms: the registry had not resolved group %s: %w", group, err)
	} else if err != nil {
		return err
	}
	subscription := (*C.ZmsSubscription)(started.handle)
	defer c.running.add(group, subscription)()
	markKnown()
	_, err = call(ctx, func(token C.uint64_t) *C.ZmsTask { return C.zms_subscription_ended(token, subscription) })
	if err != nil && err != ctx.Err() {
		return err
	}
	_, err = call(parent, func(token C.uint64_t) *C.ZmsTask {
		return C.zms_subscription_shutdown(token, subscription, milliseconds(c.shutdownTimeout))
	})
	return err
}
