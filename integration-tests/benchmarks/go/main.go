// Runs one measurement of the go-* benchmarks. The argument is the job, and the output the sample, as JSON.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	keys = 10_000
	rate = 1_000
)

type job struct {
	Work, Side, Bootstrap, Registry, Topic, Group string
	Messages                                      int
}

// side is one client. Each opens its producer or consumer at the first use.
type side interface {
	// send waits for the acknowledgement of a message with two headers.
	send(key, value []byte, requestID string)
	// start sends without waiting, and counts the acknowledgement.
	start(key, value []byte, acknowledged *sync.WaitGroup)
	// consume calls handle for each message, for ever.
	consume(handle func(value []byte))
}

type sample map[string]int64

func main() {
	var j job
	must(json.Unmarshal([]byte(os.Args[1]), &j))
	sides := map[string]func(job) side{"ours": newOurs, "confluent": newConfluent, "franz": newFranz}
	works := map[string]func(side, int) sample{
		"go-service": service, "go-callers-1": caller, "go-produce": produce,
		"go-consume": consume, "go-consume-batches": consume,
	}
	must(json.NewEncoder(os.Stdout).Encode(works[j.Work](sides[j.Side](j), j.Messages)))
}

func measure(messages int, work func()) sample {
	usage := func() (cpu, peak int64) {
		var u syscall.Rusage
		must(syscall.Getrusage(syscall.RUSAGE_SELF, &u))
		return u.Utime.Nano() + u.Stime.Nano(), u.Maxrss << 10
	}
	began := time.Now()
	before, _ := usage()
	work()
	after, peak := usage()
	return sample{"messages": int64(messages), "wall_ns": int64(time.Since(began)), "cpu_ns": after - before, "peak_bytes": peak}
}

func caller(s side, messages int) sample {
	value := make([]byte, 600)
	run := func(count int) {
		for i := range count {
			s.send(strconv.AppendInt(nil, int64(i), 10), value, strconv.Itoa(i))
		}
	}
	run(100)
	return measure(messages, func() { run(messages) })
}

func produce(s side, messages int) sample {
	value := make([]byte, 100)
	run := func(count int) {
		var acknowledged sync.WaitGroup
		acknowledged.Add(count)
		for i := range count {
			s.start(strconv.AppendInt(nil, int64(i%keys), 10), value, &acknowledged)
		}
		acknowledged.Wait()
	}
	run(messages / 20)
	return measure(messages, func() { run(messages) })
}

// consume measures from the first message to the last, so that joining the group does not count.
func consume(s side, messages int) sample {
	var handled atomic.Int64
	first, last := make(chan struct{}), make(chan struct{})
	measuring := make(chan struct{})
	go s.consume(func([]byte) {
		switch handled.Add(1) {
		case 1:
			close(first)
			<-measuring
		case int64(messages):
			close(last)
		}
	})
	<-first
	return measure(messages-int(handled.Load()), func() {
		close(measuring)
		<-last
	})
}

type order struct {
	ID       int
	Customer string
	Sent     time.Duration
	Lines    [9]struct {
		Article         string
		Quantity, Cents int
	}
}

func service(s side, messages int) sample {
	epoch := time.Now()
	handled := make(chan time.Duration, messages)
	go s.consume(func(value []byte) {
		var o order
		must(json.Unmarshal(value, &o))
		handled <- time.Since(epoch) - o.Sent
	})
	run := func(count int) (latencies []time.Duration) {
		began := time.Now()
		for id := range count {
			time.Sleep(time.Until(began.Add(time.Duration(id) * time.Second / rate)))
			o := order{ID: id, Customer: fmt.Sprint("customer-", id%keys), Sent: time.Since(epoch)}
			for i := range o.Lines {
				line := &o.Lines[i]
				line.Article, line.Quantity, line.Cents = fmt.Sprintf("article-%08d", id+i), 2, 1999
			}
			go func() {
				value, err := json.Marshal(o)
				must(err)
				s.send([]byte(o.Customer), value, strconv.Itoa(id))
			}()
		}
		for range count {
			latencies = append(latencies, <-handled)
		}
		return latencies
	}
	run(min(100, messages))
	var latencies []time.Duration
	result := measure(messages, func() { latencies = run(messages) })
	slices.Sort(latencies)
	result["p50_ns"], result["p99_ns"] = int64(latencies[messages/2]), int64(latencies[messages*99/100])
	return result
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
