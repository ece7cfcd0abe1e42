package zms_test

import (
	"context"
	"encoding/binary"
	"errors"
	"reflect"
	"runtime"
	"slices"
	"testing"
	"time"

	"zms"
)

func matches(t *testing.T, err error, classes ...error) {
	t.Helper()
	for _, class := range classes {
		if !errors.Is(err, class) {
			t.Errorf("%v does not match %v", err, class)
		}
	}
}

func TestEveryFieldArrives(t *testing.T) {
	d := deploy(t, 3)
	partition := int32(2)
	sent := time.UnixMilli(1_700_000_000_000)
	headers := []zms.Header{{Name: "h", Value: []byte("1")}, {Name: "null"}, {Name: "h", Value: []byte{}}}
	message := zms.Message{Key: []byte("k"), Headers: headers, Tag: "t", ID: "id", Partition: &partition, Timestamp: sent}
	receipt, err := d.client.Send(d.ctx, "orders", message)
	d.must(err)
	if receipt.Cluster != "a" || receipt.Partition != 2 || receipt.Offset != 0 {
		t.Errorf("%+v", receipt)
	}
	_, err = d.client.Send(d.ctx, "orders", zms.Message{Value: []byte{}, Partition: &partition})
	d.must(err)

	seen, _ := d.consume("billing", nil)
	got := seen.atLeast(2)
	added := []zms.Header{{Name: "TAGS", Value: []byte("t")}}
	want := &zms.Delivery{
		Key: []byte("k"), Headers: append(headers, added...), ID: "id",
		Cluster: "a", Topic: "orders", Partition: 2, Timestamp: sent, Attempt: 1, Tag: "t", LogID: got[0].LogID,
	}
	if !reflect.DeepEqual(exported(got[0]), exported(want)) || want.LogID == "" || got[0].Header("h") == nil || len(got[0].Header("h")) != 0 {
		t.Errorf("got %+v, want %+v", got[0], want)
	}
	if got[1].Value == nil || got[1].Key != nil {
		t.Errorf("an empty value without a key became %+v", got[1])
	}
}

func TestCallbacksKeepTheOrderThroughAFullBufferAndPrecedeClose(t *testing.T) {
	d := deploy(t, 1, zms.Setting("producer.buffer", "2MiB"))
	var offsets []int64
	for range 300 {
		d.client.SendFunc(d.ctx, "orders", zms.Message{Value: make([]byte, 10_000)}, func(receipt zms.Receipt, err error) {
			if err != nil {
				t.Error(err)
			}
			offsets = append(offsets, receipt.Offset)
		})
	}
	d.must(d.client.Close())
	if len(offsets) != 300 || !slices.IsSorted(offsets) {
		t.Error(offsets)
	}
}

// A busy topic packs small messages into blocks, and sends the large ones between them by themselves.
func TestABusyTopicKeepsTheOrderAndContentsOfAReusedMessage(t *testing.T) {
	const count = 30_000
	d := deploy(t, 1)
	buffer := make([]byte, 20_000)
	var offsets []int64
	note := func(receipt zms.Receipt, err error) {
		if err != nil {
			t.Error(err)
		}
		offsets = append(offsets, receipt.Offset)
	}
	for i := range count {
		binary.BigEndian.PutUint64(buffer, uint64(i))
		value := buffer[:8]
		if i%1000 == 0 {
			value = buffer
		}
		d.client.SendFunc(d.ctx, "orders", zms.Message{Value: value}, note)
	}
	d.must(d.client.Flush(d.ctx))
	if len(offsets) != count || !slices.IsSorted(offsets) {
		t.Fatal("receipts are missing or out of order:", len(offsets))
	}
	seen, _ := d.consume("billing", nil)
	for i, delivery := range seen.atLeast(count) {
		if number := binary.BigEndian.Uint64(delivery.Value); number != uint64(i) {
			t.Fatalf("offset %d has message %d", i, number)
		}
	}
}

func TestACallbackThatDoesNotReturnStopsNoOther(t *testing.T) {
	d := deploy(t, 1)
	called := 0
	for _, end := range []func(){func() { panic("on purpose") }, runtime.Goexit, func() {}} {
		d.client.SendFunc(d.ctx, "orders", zms.Message{}, func(zms.Receipt, error) {
			called++
			end()
		})
	}
	d.must(d.client.Flush(d.ctx))
	if called != 3 {
		t.Error(called)
	}
}

func TestErrorsSayWhetherTheMessageMayBeStored(t *testing.T) {
	d := deploy(t, 1, zms.Setting("resolve_timeout", "1s"), zms.Setting("producer.properties.linger.ms", "2000"))
	send := func(ctx context.Context, topic string, message zms.Message) error {
		_, err := d.client.Send(ctx, topic, message)
		return err
	}
	matches(t, send(d.ctx, "unknown", zms.Message{}), zms.ErrNotSent)
	matches(t, send(d.ctx, "orders", zms.Message{Headers: []zms.Header{{Name: "\xff"}}}), zms.ErrNotSent)

	results, err := d.client.SendBatch(d.ctx, "orders", []zms.Message{{Value: make([]byte, 2<<20)}, {}})
	matches(t, err, zms.ErrNotSent)
	if results[0].Err == nil || results[1].Err != nil || errors.Is(err, zms.ErrRetryable) {
		t.Error(results)
	}

	short, cancel := context.WithTimeout(d.ctx, 200*time.Millisecond)
	defer cancel()
	matches(t, send(short, "orders", zms.Message{}), zms.ErrOutcomeUnknown, context.DeadlineExceeded)
	matches(t, send(short, "orders", zms.Message{}), zms.ErrNotSent, context.DeadlineExceeded)

	d.must(d.client.Close())
	matches(t, send(d.ctx, "orders", zms.Message{}), zms.ErrNotSent, zms.ErrClosed)
}

func exported(delivery *zms.Delivery) (fields []any) {
	for field, value := range reflect.ValueOf(*delivery).Fields() {
		if field.IsExported() {
			fields = append(fields, value.Interface())
		}
	}
	return fields
}
