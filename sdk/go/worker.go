package zms

/*
#cgo noescape zms_worker_next
#cgo nocallback zms_worker_next
#include "zms.h"
*/
import "C"

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"sync"
	"time"
)

type ending C.ZmsEnding

const (
	endingRetryAfter ending = C.ZmsEnding_RetryAfter
	endingPermanent  ending = C.ZmsEnding_Permanent
	endingDeadLetter ending = C.ZmsEnding_DeadLetter
)

// outcome is the result of a handler call. Its zero value is a success.
type outcome struct {
	ending ending
	reason string
	delay  time.Duration
}

// worker drives one of the SDK's workers, which decides on the order, the retries and the commits.
type worker struct {
	*consumer
	native *C.ZmsWorker
	token  C.uint64_t
	woken  chan struct{}
	names  names
	outbox *outbox
	// ctx is the context of the last call, and assignment is the number of its assignment.
	ctx        context.Context
	assignment C.uint64_t
}

func startWorker(shared *consumer, native *C.ZmsWorker) {
	w := &worker{consumer: shared, native: native, outbox: &outbox{tracer: shared.tracer}, woken: make(chan struct{}, 1)}
	w.token = register(receiver{lasting: true, receive: func(result) {
		select {
		case w.woken <- struct{}{}:
		default:
		}
	}})
	go w.run(outcome{})
}

// run continues on a new goroutine after a handler has panicked, or has called runtime.Goexit as t.Fatal
// does.
func (w *worker) run(last outcome) {
	hasEnded := false
	defer func() {
		if !hasEnded {
			reason := fmt.Sprintf("the handler panicked: %v", recover())
			logNewStack()
			go w.run(outcome{ending: C.ZmsEnding_Retry, reason: reason})
		}
	}()
	for !hasEnded {
		reason, delay := textSlice(last.reason), milliseconds(last.delay)
		step := C.zms_worker_next(w.token, w.native, C.ZmsEnding(last.ending), reason, delay, slice(w.outbox.endCall()))
		last = outcome{}
		switch {
		case bool(step.has_ended):
			hasEnded = true
		case step.deliveries.length > 0:
			last = outcomeOf(w.call(step))
		case step.wait_us < 0:
			<-w.woken
		default:
			select {
			case <-w.woken:
			case <-time.After(time.Duration(step.wait_us+1) * time.Microsecond):
			}
		}
	}
	unregister(w.token)
	C.zms_worker_free(w.native)
}

func (w *worker) call(step C.ZmsStep) error {
	if w.ctx == nil || w.assignment != step.assignment {
		w.ctx, w.assignment = w.contextOf(step.assignment), step.assignment
	}
	ctx := w.ctx
	if step.timeout_ms > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(step.timeout_ms)*time.Millisecond)
		defer cancel()
	}
	if err := w.handle(ctx, bytes.Clone(borrow(step.deliveries)), w); err != nil {
		return err
	}
	// A handler that has stopped halfway because its context has ended may return nil too.
	return w.ctx.Err()
}

// contextOf returns the context that ends when the assignment of the current call expires.
func (w *worker) contextOf(assignment C.uint64_t) context.Context {
	if known, ok := w.contexts.Load(assignment); ok {
		return known.(context.Context)
	}
	stopping := make(chan struct{})
	ctx, cancel := context.WithCancel(context.WithValue(w.parent, stoppingKey{}, stopping))
	if known, ok := w.contexts.LoadOrStore(assignment, ctx); ok {
		cancel()
		return known.(context.Context)
	}
	stop := C.zms_worker_await_stop(register(receiver{receive: func(result) { close(stopping) }}), w.native)
	expiry := C.zms_worker_await_expiry(register(receiver{receive: func(result) { cancel() }}), w.native)
	context.AfterFunc(ctx, func() {
		w.contexts.Delete(assignment)
		C.zms_task_end(stop)
		C.zms_task_end(expiry)
	})
	return ctx
}

func outcomeOf(err error) outcome {
	if err == nil {
		return outcome{}
	}
	var chosen *verdict
	if errors.As(err, &chosen) {
		return outcome{chosen.ending, err.Error(), chosen.delay}
	}
	if errors.Is(err, errUnsendable) {
		return outcome{ending: endingPermanent, reason: err.Error()}
	}
	return outcome{ending: C.ZmsEnding_Retry, reason: err.Error()}
}

// panicPlaces has the call stacks from which handlers have panicked. The program's size bounds their number.
var panicPlaces sync.Map

// logNewStack logs the stack of a panic once for each place. The SDK logs the value, which may quote a message.
func logNewStack() {
	var place [8]uintptr
	runtime.Callers(0, place[:])
	if _, isKnown := panicPlaces.LoadOrStore(place, true); !isKnown {
		logger().Error("zms: a handler has panicked here for the first time", "stack", string(debug.Stack()))
	}
}
