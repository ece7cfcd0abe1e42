package zms

// #include "zms.h"
import "C"

import (
	"context"
	"errors"
	"os"
	"runtime/debug"
	"sync"
	"syscall"
	"unsafe"
)

// result is the outcome of one operation of the SDK.
type result struct {
	err     error
	receipt Receipt
	// text is the text of a success, which for a receipt is its cluster.
	text   string
	handle unsafe.Pointer
}

// openQueues starts the process's readers.
var openQueues = sync.OnceValue(func() error {
	return errors.Join(
		read(C.ZmsQueue_Results, dispatcher()),
		read(C.ZmsQueue_Callbacks, dispatcher()),
		read(C.ZmsQueue_Logs, logEvent),
	)
})

// read starts a goroutine that passes a queue's events to handle. It waits in Go's poller, without a thread.
func read(queue C.ZmsQueue, handle func(C.ZmsEvent)) error {
	socket := int(C.zms_events_open(queue))
	if socket < 0 {
		return errors.New("zms: cannot create a socket")
	}
	file := os.NewFile(uintptr(socket), "zms-events")
	connection, err := file.SyscallConn()
	if err != nil {
		return err
	}
	go (&reader{queue: queue, connection: connection, handle: handle}).run()
	return nil
}

type reader struct {
	queue      C.ZmsQueue
	connection syscall.RawConn
	handle     func(C.ZmsEvent)
	// taken has the events that are not handled yet.
	taken []C.ZmsEvent
}

// run continues on a new goroutine after a callback has panicked, or has called runtime.Goexit as t.Fatal
// does.
func (r *reader) run() {
	var err error
	defer func() {
		if err != nil {
			panic("zms: cannot wait for the SDK's results: " + err.Error())
		}
		logger().Error("zms: a callback did not return", "panic", recover(), "stack", string(debug.Stack()))
		go r.run()
	}()
	r.handleTaken()
	err = r.connection.Read(func(uintptr) bool {
		list := C.zms_events_take(r.queue)
		r.taken = unsafe.Slice(list.events, list.count)
		r.handleTaken()
		return false
	})
}

func (r *reader) handleTaken() {
	for len(r.taken) > 0 {
		event := r.taken[0]
		r.taken = r.taken[1:]
		r.handle(event)
	}
}

func dispatcher() func(C.ZmsEvent) {
	// Most events are receipts of one cluster, so the last text is kept.
	var text string
	return func(event C.ZmsEvent) {
		if borrowed := borrow(event.text); text != string(borrowed) {
			text = string(borrowed)
		}
		r, ok := lookup(event.token)
		switch {
		// Only assignment calls, which have a text, and new workers arrive after their token's end.
		case !ok && event.handle != nil && text != "":
			C.zms_assignment_end((*C.ZmsAssignment)(event.handle), textSlice("the consumer has ended"))
		case !ok && event.handle != nil:
			C.zms_worker_free((*C.ZmsWorker)(event.handle))
		case !ok:
		case event.failure != 0:
			kind := string(borrow(event.cause))
			r.deliver(result{err: newFailure(uint8(event.failure), bool(event.is_retryable), kind, text)})
		default:
			receipt := Receipt{text, int32(event.partition), int64(event.offset), timeOf(int64(event.timestamp_ms))}
			r.deliver(result{receipt: receipt, text: text, handle: event.handle})
		}
	}
}

// call runs an operation. If ctx ends first, it cancels the operation and returns the context's error.
func call(ctx context.Context, start func(token C.uint64_t) *C.ZmsTask) (result, error) {
	if err := openQueues(); err != nil {
		return result{}, err
	}
	results := make(chan result, 1)
	token := register(receiver{receive: func(r result) { results <- r }})
	task := start(token)
	select {
	case r := <-results:
		C.zms_task_end(task)
		return r, r.err
	case <-ctx.Done():
		C.zms_task_end(task)
		// The operation may have succeeded meanwhile, and its handle must not be lost.
		if r := <-results; r.err == nil {
			return r, nil
		}
		return result{}, ctx.Err()
	}
}

func slice[T ~[]byte](bytes T) C.ZmsSlice {
	return C.ZmsSlice{(*C.uint8_t)(unsafe.SliceData(bytes)), C.size_t(len(bytes))}
}

func textSlice(text string) C.ZmsSlice {
	return C.ZmsSlice{(*C.uint8_t)(unsafe.StringData(text)), C.size_t(len(text))}
}

// borrow returns the SDK's memory without a copy.
func borrow(s C.ZmsSlice) []byte { return unsafe.Slice((*byte)(s.data), s.length) }
