//go:build cgo

package zms

import (
	"bytes"
	"context"
	"slices"
	"sync"
)

// Output is a message that a handler has passed to [Delivery.Send].
type Output struct {
	Topic   string
	Message Message
}

// Send sends a message as an output of this delivery, once the handler has succeeded. It does not block, and
// it copies the message. The context gives the output its trace.
//
// The delivery counts as done only when the brokers have acknowledged its outputs, and a failed send fails
// the call. The partition's next calls do not wait for that, so they are repeated after such a failure.
// Outputs are stored in the order of their inputs. One without an ID gets one that is the same in a repeated
// call.
//
// Call it before the handler returns. A later output is not sent, and the client logs an error. A consumer
// with [StartOffsets] has no outputs, so the attempt fails there.
func (d *Delivery) Send(ctx context.Context, topic string, message Message) {
	if d.call.outbox != nil {
		d.call.send(ctx, topic, message)
		return
	}
	message.Value, message.Key = bytes.Clone(message.Value), bytes.Clone(message.Key)
	message.Headers = slices.Clone(message.Headers)
	d.outputs = append(d.outputs, Output{topic, message})
}

// Outputs returns what a handler has sent for a delivery that a test has built.
func (d *Delivery) Outputs() []Output { return d.outputs }

// outbox collects the outputs of a worker's current call. They reach the SDK together with the call's result.
type outbox struct {
	tracer Tracer
	lock   sync.Mutex
	// ended is the number of calls that have ended. Only the worker changes it.
	ended   uint64
	encoded encoder
}

// callRef names one delivery of one call, so that a copy of a Delivery works like the original.
type callRef struct {
	outbox *outbox
	number uint64
	index  int
}

func (o *outbox) ref(index int) callRef { return callRef{o, o.ended, index} }

// endCall returns the outputs of the current call, which are valid until the next call begins.
func (o *outbox) endCall() encoder {
	// The buffer of a larger call is not kept for the next one.
	const maxKeptBytes = 64 << 10
	o.lock.Lock()
	defer o.lock.Unlock()
	encoded := o.encoded
	o.ended, o.encoded = o.ended+1, encoded[:0]
	if cap(encoded) > maxKeptBytes {
		o.encoded = nil
	}
	return encoded
}

func (c callRef) send(ctx context.Context, topic string, message Message) {
	if tracer, ok := c.outbox.tracer.(outputTracer); ok {
		traced := message
		traced.Headers = slices.Clone(message.Headers)
		tracer.ContinueTrace(ctx, &traced)
		message = traced
	}
	buffer := encoders.Get().(*encoder)
	defer encoders.Put(buffer)
	*buffer = (*buffer)[:0].message(topic, &message)
	c.outbox.lock.Lock()
	isRunning := c.outbox.ended == c.number
	if isRunning {
		c.outbox.encoded = c.outbox.encoded.number(int64(c.index)).field(*buffer)
	}
	c.outbox.lock.Unlock()
	if !isRunning {
		logger().Error("zms: an output was not sent, because its handler call had ended before", "topic", topic)
	}
}
