package zms

// #include "zms.h"
import "C"

import (
	"context"
	"errors"
	"slices"
)

// Tracer observes sends and handler calls. The module zmsotel implements it with OpenTelemetry, so that this
// one needs no dependency. Its methods and their results must not block.
//
// If it also has a method ContinueTrace(context.Context, *Message), that sets the trace headers of each
// output of a handler. Otherwise an output has those of its input.
type Tracer interface {
	// StartSend may append headers to the message. It returns the function that gets the result.
	StartSend(ctx context.Context, topic string, message *Message) (end func(Receipt, error))
	// StartProcess returns the context for a handler call, and the function that gets the result.
	StartProcess(ctx context.Context, deliveries []*Delivery) (_ context.Context, end func(error))
}

type outputTracer interface {
	ContinueTrace(context.Context, *Message)
}

// WithTracer reports the client's sends and handler calls to a tracer.
func WithTracer(tracer Tracer) Option { return func(c *config) { c.tracer = tracer } }

// MessagingSystem returns "kafka" or "rocketmq" for the cluster of a receipt or a delivery, and otherwise "".
func MessagingSystem(cluster string) string {
	return string(borrow(C.zms_messaging_system(textSlice(cluster))))
}

func (c *Client) traceSend(
	ctx context.Context, topic string, message Message, done func(Receipt, error),
) (*Message, func(Receipt, error)) {
	// An append must not write to the caller's memory.
	message.Headers = slices.Clip(message.Headers)
	end := c.tracer.StartSend(ctx, topic, &message)
	return &message, func(receipt Receipt, err error) {
		end(receipt, err)
		done(receipt, err)
	}
}

var errPanicked = errors.New("the handler panicked")

func (c *Client) traced(ctx context.Context, deliveries []*Delivery, handle func(context.Context) error) (err error) {
	ctx, end := c.tracer.StartProcess(ctx, deliveries)
	err = errPanicked
	defer func() { end(err) }()
	return handle(ctx)
}
