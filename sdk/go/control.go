package zms

// #include "zms.h"
import "C"

import (
	"context"
	"strconv"
	"sync"
	"time"
)

// subscriptions has the running consumers of a client, by group.
type subscriptions struct {
	lock    sync.Mutex
	byGroup map[string]*C.ZmsSubscription
}

// add returns the function that removes and frees the subscription.
func (s *subscriptions) add(group string, subscription *C.ZmsSubscription) (free func()) {
	s.lock.Lock()
	defer s.lock.Unlock()
	if s.byGroup == nil {
		s.byGroup = map[string]*C.ZmsSubscription{}
	}
	s.byGroup[group] = subscription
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
		return &failure{"subscription", "this client does not consume with group " + group, []error{ErrSubscription}}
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
	results := make(chan result, 1)
	var task *C.ZmsTask
	err := c.running.use(group, func(subscription *C.ZmsSubscription) {
		token := register(receiver{receive: func(r result) { results <- r }})
		task = C.zms_subscription_seek(token, subscription, textSlice(topic), C.int32_t(partition), textSlice(string(to)))
	})
	if err != nil {
		return 0, err
	}
	defer C.zms_task_end(task)
	select {
	case r := <-results:
		if r.err != nil {
			return 0, r.err
		}
		return strconv.ParseInt(r.text, 10, 64)
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}
