//go:build cgo

package zms

import (
	"slices"
	"time"
)

// Message is a message to send. The client copies it, so the caller may reuse its slices after the call.
type Message struct {
	// Value is the payload. A nil Value with a Key is a tombstone.
	Value []byte
	// Key selects the partition, as Java's default partitioner does. Without one, messages spread evenly.
	Key     []byte
	Headers []Header
	// Tag is for consumers with the option [Tags].
	Tag string
	// ID is optional. It survives resends, retries and replays, so that a handler can recognise a duplicate.
	ID string
	// Partition overrides the choice by key.
	Partition *int32
	// Timestamp defaults to the time of the send.
	Timestamp time.Time
	// DeliverAt delays the message until that time. It needs RocketMQ 5, and fails on other brokers.
	DeliverAt time.Time
	// DelayLevel delays the message by one of RocketMQ's levels, which start at 1. It fails on Kafka.
	DelayLevel uint8
}

// Header is a message header. Names may repeat, and a Value may be nil.
type Header struct {
	Name  string
	Value []byte
}

// Receipt says where a message is stored.
type Receipt struct {
	Cluster   string
	Partition int32
	// Offset is -1 if the broker has reported none, as for a delayed message.
	Offset int64
	// Timestamp is zero if it is unknown.
	Timestamp time.Time
}

// Delivery is a message for a handler, which may keep and change it.
type Delivery struct {
	// Value is nil for a tombstone.
	Value   []byte
	Key     []byte
	Headers []Header
	// ID is the producer's [Message.ID].
	ID        string
	Cluster   string
	Topic     string
	Partition int32
	Offset    int64
	// Timestamp is zero if the message has none.
	Timestamp time.Time
	// Attempt starts at 1.
	Attempt int
	// Tag is the producer's [Message.Tag].
	Tag string
	// LogID names this partition of this copy of the topic. Store offsets under it, for [StartOffsets].
	LogID string

	call    callRef
	outputs []Output
}

// Header returns the value of the last header with this name, or nil.
func (d *Delivery) Header(name string) []byte {
	for _, header := range slices.Backward(d.Headers) {
		if header.Name == name {
			return header.Value
		}
	}
	return nil
}
