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

type assignmentCallback = func(context.Context, AssignmentChange) error

// callbackSetting carries a callback through a ConsumeOption, which can only add text.
const callbackSetting = "\x00on_assignment"

// OnAssignment calls a function whenever the consumer gets or gives up partitions, so that it can load and
// flush their state. Calls for one topic and cluster do not overlap. The context ends when the consumer stops
// waiting for the call.
func OnAssignment(callback func(ctx context.Context, change AssignmentChange) error) ConsumeOption {
	return func(settings *[]string) {
		*settings = append(*settings, callbackSetting, strconv.FormatUint(uint64(cgo.NewHandle(callback)), 10))
	}
}

// takeCallback separates the last callback from the other settings.
func takeCallback(settings []string) (callback assignmentCallback, others []string) {
	for i := 0; i+1 < len(settings); i += 2 {
		if settings[i] != callbackSetting {
			others = append(others, settings[i:i+2]...)
			continue
		}
		number, _ := strconv.ParseUint(settings[i+1], 10, 64)
		callback = cgo.Handle(number).Value().(assignmentCallback)
		cgo.Handle(number).Delete()
	}
	return callback, others
}

// callBack makes the call that an event asks for, and reports its result.
func callBack(parent context.Context, callback assignmentCallback, event result) {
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
	encoded := decoder(event.text)
	if err := callback(ctx, encoded.change()); err != nil {
		reason = cmp.Or(err.Error(), "it returned an error")
	} else {
		reason = ""
	}
}
