//go:build cgo

package zms

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
)

// Handlers has the handler of each topic, for [Client.ConsumeTopics].
type Handlers map[string]Handler

// TypedHandler is a [Handler] that also gets the decoded message.
type TypedHandler[T any] func(ctx context.Context, message T, delivery *Delivery) error

// ConsumeTopics is like [Client.Consume], with a handler for each topic. The consumer reads only these
// topics, and its group's entry must have them all.
func (c *Client) ConsumeTopics(ctx context.Context, group string, handlers Handlers, options ...ConsumeOption) error {
	if len(handlers) == 0 {
		return errNoHandler
	}
	handlers = maps.Clone(handlers)
	var topics []ConsumeOption
	for topic, handler := range handlers {
		if handler == nil {
			return errNoHandler
		}
		topics = append(topics, consumeOption("handler", topic))
	}
	return c.Consume(ctx, group, func(ctx context.Context, delivery *Delivery) error {
		if handler := handlers[delivery.Topic]; handler != nil {
			return handler(ctx, delivery)
		}
		// Another program has written to the group's retry topic.
		return Permanent(fmt.Errorf("topic %s has no handler", delivery.Topic))
	}, append(topics, options...)...)
}

// Decoded returns a handler that decodes each value first. An error of decode is [Permanent]. A tombstone is
// not decoded: it is nil if T is a pointer, and otherwise a permanent error.
func Decoded[T any](decode func(value []byte) (T, error), handler TypedHandler[T]) Handler {
	if decode == nil || handler == nil {
		return nil
	}
	takesTombstones := reflect.TypeFor[T]().Kind() == reflect.Pointer
	return func(ctx context.Context, delivery *Delivery) (err error) {
		var message T
		if delivery.Value != nil {
			message, err = decode(delivery.Value)
		} else if !takesTombstones {
			err = errors.New("it is a tombstone")
		}
		if err != nil {
			return Permanent(fmt.Errorf("cannot decode the message as %T: %w", message, err))
		}
		return handler(ctx, message, delivery)
	}
}

// JSON is [Decoded] with [json.Unmarshal].
func JSON[T any](handler TypedHandler[T]) Handler {
	return Decoded(func(value []byte) (message T, err error) {
		err = json.Unmarshal(value, &message)
		return message, err
	}, handler)
}
