package zms

// #include "zms.h"
import "C"

import (
	"cmp"
	"context"
	"strconv"
	"sync"
	"time"
)

// subscriptions has the running consumers of a client, by group.
type subscriptions struct {
	lock    sync.Mutex
	byGroup map[string]*C.ZmsSubscription
	// ended has the result of each group whose last consumer has ended, or has failed to start.
	ended map[string]error
	// changed is closed at the next change of the maps. It is nil while nothing waits.
	changed chan struct{}
}

// start returns the function that records the result of a new consumer.
func (s *subscriptions) start(group string) (end func(error)) {
	s.lock.Lock()
	defer s.lock.Unlock()
	delete(s.ended, group)
	return func(err error) {
		s.lock.Lock()
		defer s.lock.Unlock()
		if s.ended == nil {
			s.ended = map[string]error{}
		}
		s.ended[group] = cmp.Or(err, notConsuming(group))
		s.notify()
	}
}

func (s *subscriptions) notify() {
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}

// await waits until the group has a consumer, or its last one has ended.
func (s *subscriptions) await(ctx context.Context, group string) error {
	for {
		s.lock.Lock()
		if s.changed == nil {
			s.changed = make(chan struct{})
		}
		isRunning, ended, changed := s.byGroup[group] != nil, s.ended[group], s.changed
		s.lock.Unlock()
		if isRunning {
			return nil
		} else if ended != nil {
			return ended
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func notConsuming(group string) error {
	return &failure{"subscription", "this client does not consume with group " + group, []error{ErrSubscription}}
}

// add returns the function that removes and frees the subscription.
func (s *subscriptions) add(group string, subscription *C.ZmsSubscription) (free func()) {
	s.lock.Lock()
	defer s.lock.Unlock()
	if s.byGroup == nil {
		s.byGroup = map[string]*C.ZmsSubscription{}
	}
	s.byGroup[group] = subscription
	s.notify()
	return func() {
		s.lock.Lock()
		defer s.lock.Unlock()
		if s.byGroup[group] == subscription {
			delete(s.byGroup, group)
		}
		C.zms_subscription_free(subscription)
	}
}

// use calls a function, which must not block, with the group's subscription.
func (s *subscriptions) use(group string, function func(*C.ZmsSubscription)) error {
	s.lock.Lock()
	defer s.lock.Unlock()
	subscription := s.byGroup[group]
	if subscription == nil {
		return notConsuming(group)
	}
	function(subscription)
	return nil
}

// Pause stops this client's consumer of a group from beginning any call or retry, for the given partitions or
// for all. Running calls finish, and the consumer stays in its group. The pause survives rebalances, and a
// migration waits for its end.
func (c *Client) Pause(group string, partitions ...int32) error {
	return c.setPaused(group, partitions, true)
}

// Resume undoes a [Client.Pause] with the same arguments.
func (c *Client) Resume(group string, partitions ...int32) error {
	return c.setPaused(group, partitions, false)
}

func (c *Client) setPaused(group string, partitions []int32, pause bool) error {
	var encoded encoder
	for _, partition := range partitions {
		if partition < 0 {
			return &failure{"config", "a partition must not be negative", []error{ErrConfig}}
		}
		encoded = encoded.number(int64(partition))
	}
	return c.running.use(group, func(subscription *C.ZmsSubscription) {
		C.zms_subscription_pause(subscription, slice(encoded), C.bool(pause))
	})
}

// Position is the target of [Client.Seek].
type Position string

const (
	// Earliest is the oldest message that the partition has.
	Earliest Position = "earliest"
	// Latest is the partition's end, so that only new messages follow.
	Latest Position = "latest"
)

// AtOffset is an offset, or the nearest one that the partition has.
func AtOffset(offset int64) Position { return Position(strconv.FormatInt(offset, 10)) }

// AtTime is the first message at or after a time.
func AtTime(t time.Time) Position {
	return Position("timestamp:" + strconv.FormatInt(t.UnixMilli(), 10))
}

// Seek moves a partition that this client's consumer of a group owns, and returns the new offset. The
// consumer commits that offset, and ignores the result of a running handler. The topic may be empty if the
// group has only one. If ctx ends first, the seek may still take effect. A seek cancels the contexts of the
// partition's handlers, so of a handler's context only the deadline applies.
func (c *Client) Seek(ctx context.Context, group, topic string, partition int32, to Position) (int64, error) {
	if Stopping(ctx) != nil {
		deadline, hasDeadline := ctx.Deadline()
		ctx = context.WithoutCancel(ctx)
		if hasDeadline {
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadline(ctx, deadline)
			defer cancel()
		}
	}
	offset, err := c.running.call(ctx, group, func(token C.uint64_t, subscription *C.ZmsSubscription) *C.ZmsTask {
		return C.zms_subscription_seek(token, subscription, textSlice(topic), C.int32_t(partition), textSlice(string(to)))
	})
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(offset, 10, 64)
}

// CaughtUp waits until this client's consumer of a group has handled every message that its partitions had at
// this call. That includes those on clusters that the topic has left. It first waits for the consumer to
// start, and returns its error if it has ended.
func (c *Client) CaughtUp(ctx context.Context, group string) error {
	if err := c.running.await(ctx, group); err != nil {
		return err
	}
	_, err := c.running.call(ctx, group, func(token C.uint64_t, subscription *C.ZmsSubscription) *C.ZmsTask {
		return C.zms_subscription_caught_up(token, subscription)
	})
	return err
}

// call runs an operation of the group's subscription, and returns its text.
func (s *subscriptions) call(
	ctx context.Context, group string, start func(C.uint64_t, *C.ZmsSubscription) *C.ZmsTask,
) (string, error) {
	results := make(chan result, 1)
	var task *C.ZmsTask
	err := s.use(group, func(subscription *C.ZmsSubscription) {
		task = start(register(receiver{receive: func(r result) { results <- r }}), subscription)
	})
	if err != nil {
		return "", err
	}
	defer C.zms_task_end(task)
	select {
	case r := <-results:
		return r.text, r.err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}
