package zms

// #include <stdint.h>
import "C"

import "sync"

// receiver gets the events of one token, on the goroutine that reads their queue.
type receiver struct {
	receive func(result)
	// sent replaces receive for a send, whose callback then needs no closure around it.
	sent func(Receipt, error)
	// lasting keeps the token valid after its first event.
	lasting bool
}

func (r receiver) deliver(outcome result) {
	if r.sent != nil {
		r.sent(outcome.receipt, outcome.err)
	} else {
		r.receive(outcome)
	}
}

// receivers is a table and not a map, because every send uses it twice. The low half of a token is an index.
// The high half counts that entry's uses, so a late event finds no receiver.
var receivers struct {
	sync.Mutex
	entries []entry
	free    []uint32
}

type entry struct {
	receiver
	token C.uint64_t
}

func register(r receiver) C.uint64_t {
	receivers.Lock()
	defer receivers.Unlock()
	index := uint32(len(receivers.entries))
	if last := len(receivers.free) - 1; last >= 0 {
		index, receivers.free = receivers.free[last], receivers.free[:last]
	} else {
		receivers.entries = append(receivers.entries, entry{token: C.uint64_t(index)})
	}
	receivers.entries[index].receiver = r
	return receivers.entries[index].token
}

// unregister ends a lasting token.
func unregister(token C.uint64_t) {
	receivers.Lock()
	defer receivers.Unlock()
	release(token)
}

// lookup ends a token unless that is lasting.
func lookup(token C.uint64_t) (receiver, bool) {
	receivers.Lock()
	defer receivers.Unlock()
	found := receivers.entries[uint32(token)]
	if found.token != token {
		return receiver{}, false
	}
	if !found.lasting {
		release(token)
	}
	return found.receiver, true
}

func release(token C.uint64_t) {
	receivers.entries[uint32(token)] = entry{token: token + 1<<32}
	receivers.free = append(receivers.free, uint32(token))
}
