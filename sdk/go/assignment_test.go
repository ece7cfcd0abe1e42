package zms_test

import (
	"context"
	"slices"
	"sync"
	"testing"

	"zms"
)

func TestStoredOffsetsBookEachMessageOnceThroughAMigrationAndBack(t *testing.T) {
	d := deploy(t, 1)
	var database sync.Mutex
	next := map[string]int64{}
	var booked []int
	load := func(_ context.Context, logs []string) (map[string]int64, error) {
		database.Lock()
		defer database.Unlock()
		if len(next) == 0 {
			// An earlier process has booked two messages, and died before its commit.
			next[logs[0]] = 2
		}
		offsets := map[string]int64{}
		if offset, ok := next[logs[0]]; ok {
			offsets[logs[0]] = offset
		}
		return offsets, nil
	}
	book := func(ctx context.Context, delivery *zms.Delivery) error {
		database.Lock()
		defer database.Unlock()
		booked = append(booked, number(delivery))
		next[zms.LogIDs(ctx)[0]] = delivery.Offset + 1
		return nil
	}
	assigned := map[string]bool{}
	note := func(ctx context.Context, _ zms.AssignmentChange) error {
		database.Lock()
		defer database.Unlock()
		assigned[zms.LogIDs(ctx)[0]] = true
		return nil
	}
	d.send(0, 4)
	d.consume("billing", book, zms.StartOffsets(load), zms.OnAssignment(note))
	for round, cluster := range []string{"b", "a"} {
		d.must(d.sandbox.Migrate(d.ctx, "orders", cluster))
		d.send(4+2*round, 6+2*round)
	}
	eventually(t, "the last message is booked", func() bool {
		database.Lock()
		defer database.Unlock()
		return slices.Contains(booked, 7)
	})
	database.Lock()
	defer database.Unlock()
	if !slices.Equal(booked, []int{2, 3, 4, 5, 6, 7}) || len(next) != 2 {
		t.Error(booked, next)
	}
	for log := range next {
		if !assigned[log] {
			t.Error("no assignment has named", log)
		}
	}
}
