//go:build cgo

package zms

import (
	"encoding/binary"
	"math"
	"time"
)

// sdk/c/src/encoding.rs describes the format.

const (
	unset     = math.MinInt64
	tagHeader = "TAGS"
)

type encoder []byte

func (e encoder) number(n int64) encoder { return binary.LittleEndian.AppendUint64(e, uint64(n)) }

func (e encoder) text(s string) encoder { return append(e.number(int64(len(s))), s...) }

func (e encoder) texts(list []string) encoder {
	for _, s := range list {
		e = e.text(s)
	}
	return e
}

func (e encoder) field(b []byte) encoder {
	if b == nil {
		return e.number(-1)
	}
	return append(e.number(int64(len(b))), b...)
}

func (e encoder) time(t time.Time) encoder {
	if t.IsZero() {
		return e.number(unset)
	}
	return e.number(t.UnixMilli())
}

func (e encoder) message(topic string, m *Message) encoder {
	partition := int64(unset)
	if m.Partition != nil {
		partition = int64(*m.Partition)
	}
	e = e.text(topic).field(m.Value).field(m.Key).number(partition).time(m.Timestamp).time(m.DeliverAt)
	e = e.number(int64(m.DelayLevel)).text(m.Tag).text(m.ID)
	for _, header := range m.Headers {
		e = e.text(header.Name).field(header.Value)
	}
	return e
}

type decoder []byte

func (d *decoder) number() int64 {
	n := int64(binary.LittleEndian.Uint64(*d))
	*d = (*d)[8:]
	return n
}

// field limits the capacity, so that an append cannot overwrite the next field.
func (d *decoder) field() []byte {
	length := d.number()
	if length < 0 {
		return nil
	}
	field := (*d)[:length:length]
	*d = (*d)[length:]
	return field
}

// delivery decodes one delivery, whose slices share the decoder's memory.
func (d *decoder) delivery(names *names, call callRef) *Delivery {
	delivery := &Delivery{
		LogID:     names.of(d.field()),
		Cluster:   names.of(d.field()),
		Topic:     names.of(d.field()),
		Value:     d.field(),
		Key:       d.field(),
		ID:        string(d.field()),
		Partition: int32(d.number()),
		Offset:    d.number(),
		Timestamp: timeOf(d.number()),
		Attempt:   int(d.number()),
		call:      call,
	}
	for range d.number() {
		delivery.Headers = append(delivery.Headers, Header{names.of(d.field()), d.field()})
	}
	delivery.Tag = string(delivery.Header(tagHeader))
	return delivery
}

func (d *decoder) change() (change AssignmentChange, logIDs []string, asksForOffsets bool) {
	change = AssignmentChange{Kind: AssignmentKind(d.field()), Cluster: string(d.field()), Topic: string(d.field())}
	asksForOffsets = d.number() != 0
	for len(*d) > 0 {
		change.Partitions = append(change.Partitions, int32(d.number()))
		logIDs = append(logIDs, string(d.field()))
	}
	return change, logIDs, asksForOffsets
}

func timeOf(ms int64) time.Time {
	if ms == unset {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

// names saves an allocation for each name that it has seen. A worker sees few, so a search beats a map.
type names []string

const maxNames = 32

func (n *names) of(name []byte) string {
	for _, known := range *n {
		if known == string(name) {
			return known
		}
	}
	text := string(name)
	if len(*n) < maxNames {
		*n = append(*n, text)
	}
	return text
}
