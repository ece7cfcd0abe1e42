package zms

/*
#cgo noescape zms_send
#cgo nocallback zms_send
#include "zms.h"
*/
import "C"

import (
	"context"
	"errors"
	"runtime"
	"sync"
)

var encoders = sync.Pool{New: func() any { return new(encoder) }}

// Send sends a message and waits for the broker's acknowledgement.
//
// If ctx ends first, the error also matches the context's. A message that was still waiting for its topic's
// route or for the send buffer is withdrawn. Any other may still be stored.
func (c *Client) Send(ctx context.Context, topic string, message Message) (Receipt, error) {
	results := make(chan result, 1)
	c.send(ctx, C.ZmsQueue_Results, topic, &message, true, into(results))
	r := await(ctx, results)
	return r.receipt, r.err
}

// SendFunc starts a send, and calls done exactly once with its result. It returns once the message has its
// place in the send buffer, and ctx limits only that wait.
//
// All callbacks of the process run on one goroutine, so they should not block. They must not call
// [Client.Flush] or [Client.Close]. If ctx has ended already, SendFunc calls done itself.
func (c *Client) SendFunc(ctx context.Context, topic string, message Message, done func(Receipt, error)) {
	c.send(ctx, C.ZmsQueue_Callbacks, topic, &message, false, done)
}

// SendResult is the result of one message of a batch.
type SendResult struct {
	Receipt Receipt
	Err     error
}

// SendBatch sends messages in order, and waits for all results. Each message succeeds or fails by itself. The
// error joins those of the failed ones.
func (c *Client) SendBatch(ctx context.Context, topic string, messages []Message) ([]SendResult, error) {
	pending := make([]chan result, len(messages))
	for i := range messages {
		pending[i] = make(chan result, 1)
		// If each waited for the route, a misspelt topic would cost a timeout for each.
		c.send(ctx, C.ZmsQueue_Results, topic, &messages[i], i == 0, into(pending[i]))
	}
	results := make([]SendResult, len(messages))
	var failures []error
	for i := range results {
		r := await(ctx, pending[i])
		results[i] = SendResult{r.receipt, r.err}
		if r.err != nil {
			failures = append(failures, r.err)
		}
	}
	return results, errors.Join(failures...)
}

// Flush waits until every send has its result and its callback has returned. That includes sends that start
// during the wait.
func (c *Client) Flush(ctx context.Context) error {
	defer runtime.KeepAlive(c)
	flushed := make(chan result, 1)
	task := C.zms_flush(register(receiver{receive: func(r result) { flushed <- r }}), c.handle)
	defer C.zms_task_end(task)
	select {
	case r := <-flushed:
		return r.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// send returns once the message has its place in the send order, or ctx has ended. With awaitsRoute, that
// takes until the topic has a route.
func (c *Client) send(
	ctx context.Context, queue C.ZmsQueue, topic string, message *Message, awaitsRoute bool, done func(Receipt, error),
) {
	defer runtime.KeepAlive(c)
	if c.tracer != nil {
		message, done = c.traceSend(ctx, topic, *message, done)
	}
	if err := ctx.Err(); err != nil {
		done(Receipt{}, &failure{"context", err.Error() + "; not sent", []error{ErrNotSent, err}})
		return
	}
	buffer := encoders.Get().(*encoder)
	*buffer = (*buffer)[:0].message(topic, message)
	admission := C.zms_send(register(receiver{sent: done}), c.handle, queue, slice(*buffer), C.bool(awaitsRoute))
	encoders.Put(buffer)
	if admission != nil {
		// A cancelled send reports that in its own result.
		_, _ = call(ctx, func(token C.uint64_t) *C.ZmsTask { return C.zms_admit(token, admission) })
	}
}

func into(results chan<- result) func(Receipt, error) {
	return func(receipt Receipt, err error) { results <- result{receipt: receipt, err: err} }
}

// await prefers a result that has arrived to the end of ctx.
func await(ctx context.Context, results <-chan result) result {
	select {
	case r := <-results:
		return withCause(ctx, r)
	case <-ctx.Done():
	}
	select {
	case r := <-results:
		return withCause(ctx, r)
	default:
		message := ctx.Err().Error() + " while waiting for the topic's route or its broker; the message may still be stored"
		return result{err: &failure{"context", message, []error{ErrOutcomeUnknown, ctx.Err()}}}
	}
}

func withCause(ctx context.Context, r result) result {
	if sendFailure, ok := r.err.(*failure); ok && ctx.Err() != nil {
		sendFailure.classes = append(sendFailure.classes, ctx.Err())
	}
	return r
}
