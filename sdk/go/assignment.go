package zms

// #include "zms.h"
import "C"

import (
	"cmp"
	"context"
	"fmt"
	"runtime/cgo"
	"runtime/debug"
	"strconv"
)

// AssignmentKind says what has happened to the partitions of an [AssignmentChange].
type AssignmentKind string

const (
	// Assigned partitions start once the callback has succeeded. After an error, it is called again.
	Assigned AssignmentKind = "assigned"
	// Revoked partitions get their final commit, and go to their next owner, after the callback. An error
	// prevents that commit.
	Revoked AssignmentKind = "revoked"
	// Lost partitions may have another owner already, and their handlers may still run.
	Lost AssignmentKind = "lost"
)

// AssignmentChange is a change of the partitions that a consumer handles.
type AssignmentChange struct {
	Kind AssignmentKind
	// Cluster matters in a migration, when a consumer can have the same partition on two clusters.
	Cluster    string
	Topic      string
	Partitions []int32
}

// callbacks has a consumer's callbacks, each of which may be nil.
type callbacks struct {
	onAssignment func(context.Context, AssignmentChange) error
	startOffsets func(context.Context, []string) (map[string]int64, error)
}

// callbackSetting carries a callback through a ConsumeOption, which can only add text.
const callbackSetting = "\x00callback"

// OnAssignment calls a function whenever the consumer gets or gives up partitions, so that it can load and
// flush their state. Calls for one topic and cluster do not overlap. The context ends when the consumer stops
// waiting for the call.
func OnAssignment(callback func(ctx context.Context, change AssignmentChange) error) ConsumeOption {
	return callbackOption(func(all *callbacks) { all.onAssignment = callback })
}

// StartOffsets lets a service that stores each offset with its message's effect say where partitions start.
// The callback gets the [LogIDs] of the logs that are about to be read, and returns the next offset of those
// that it has. Other logs start where the group would. The partitions wait until the callback has succeeded.
//
// The consumer must be in partition order, without a retry topic or broadcast.
func StartOffsets(callback func(ctx context.Context, logIDs []string) (map[string]int64, error)) ConsumeOption {
	return callbackOption(func(all *callbacks) { all.startOffsets = callback })
}

func callbackOption(set func(*callbacks)) ConsumeOption {
	return func(settings *[]string) {
		*settings = append(*settings, callbackSetting, strconv.FormatUint(uint64(cgo.NewHandle(set)), 10))
	}
}

// takeCallbacks replaces the callbacks among the settings with their names.
func takeCallbacks(settings []string) (all callbacks, others []string) {
	for i := 0; i+1 < len(settings); i += 2 {
		if settings[i] != callbackSetting {
			others = append(others, settings[i:i+2]...)
			continue
		}
		number, _ := strconv.ParseUint(settings[i+1], 10, 64)
		cgo.Handle(number).Value().(func(*callbacks))(&all)
		cgo.Handle(number).Delete()
	}
	if all.onAssignment != nil {
		others = append(others, "callback", "on_assignment")
	}
	if all.startOffsets != nil {
		others = append(others, "callback", "start_offsets")
	}
	return all, others
}

func (c callbacks) call(ctx context.Context, encoded decoder, native *C.ZmsAssignment) error {
	change, logIDs, asksForOffsets := encoded.change()
	if !asksForOffsets {
		return c.onAssignment(withLogIDs(ctx, logIDs), change)
	}
	offsets, err := c.startOffsets(ctx, logIDs)
	for log, offset := range offsets {
		C.zms_assignment_add_offset(native, textSlice(log), C.int64_t(offset))
	}
	return err
}

// callBack makes the call that an event asks for, and reports its result.
func callBack(parent context.Context, all callbacks, event result) {
	native := (*C.ZmsAssignment)(event.handle)
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	defer C.zms_task_end(C.zms_assignment_await_expiry(register(receiver{receive: func(result) { cancel() }}), native))
	reason := "it did not return"
	defer func() {
		if value := recover(); value != nil {
			reason = fmt.Sprintf("it panicked: %v\n%s", value, debug.Stack())
		}
		C.zms_assignment_end(native, textSlice(reason))
	}()
	if err := all.call(ctx, decoder(event.text), native); err != nil {
		reason = cmp.Or(err.Error(), "it returned an error")
	} else {
		reason = ""
	}
}
