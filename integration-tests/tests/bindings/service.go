// A producer or a member that writes the harness's journal, until its standard input closes.
//
// Usage: service produce|consume TOPIC|GROUP NAME JOURNAL
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"zms"
)

const keys = 64

func main() {
	role, target, name := os.Args[1], os.Args[2], os.Args[3]
	journal, err := os.OpenFile(os.Args[4], os.O_APPEND|os.O_WRONLY, 0)
	must(err)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	// A busy broker must not count as dead.
	client, err := zms.Connect(ctx, "", zms.Instance(name), zms.Setting("producer.switch_stall", "30s"))
	must(err)
	if role == "produce" {
		produce(ctx, client, target, name, journal)
	} else {
		consume(ctx, client, target, journal)
	}
	must(client.Close())
}

func produce(ctx context.Context, client *zms.Client, topic, name string, journal io.Writer) {
	fmt.Println("ready")
	ticks := time.Tick(10 * time.Millisecond)
	for index := 0; ctx.Err() == nil; index++ {
		<-ticks
		key, number, began := fmt.Sprint("key-", index%keys), index/keys, now()
		message := zms.Message{Key: []byte(key), Value: fmt.Appendf(nil, "zms %d %s", number, name)}
		client.SendFunc(context.Background(), topic, message, func(at zms.Receipt, err error) {
			switch {
			case err == nil:
				fmt.Fprintln(journal, "acknowledged", began, now(), at.Cluster, at.Partition, at.Offset, number, name, key)
			case errors.Is(err, zms.ErrNotSent):
				fmt.Fprintln(journal, "failed", began, now(), "not-sent", number, name, key, err)
			default:
				fmt.Fprintln(journal, "failed", began, now(), "unknown", number, name, key, err)
			}
		})
	}
	must(client.Flush(context.Background()))
}

func consume(ctx context.Context, client *zms.Client, group string, journal io.Writer) {
	go func() {
		for health := client.Health(); !strings.Contains(string(health.Report), group) || !health.Ready; health = client.Health() {
			time.Sleep(10 * time.Millisecond)
		}
		fmt.Println("ready")
	}()
	var clusters sync.Map
	handle := func(_ context.Context, d *zms.Delivery) error {
		began := now()
		number, producer, _ := strings.Cut(strings.TrimPrefix(string(d.Value), "zms "), " ")
		time.Sleep(time.Millisecond)
		clusters.Store(d.Cluster, true)
		_, err := fmt.Fprintln(journal, "handled", began, now(), d.Cluster, d.Partition, d.Offset, number, producer, string(d.Key))
		return err
	}
	must(client.Consume(ctx, group, handle, zms.ByKey(), zms.ConsumeSetting("properties.session.timeout.ms", "10000")))
	for _, cluster := range []string{"a", "b"} {
		if _, ok := clusters.Load(cluster); !ok {
			log.Fatal("no message from cluster ", cluster)
		}
	}
}

// now reads the monotonic clock that the other processes use, which package time does not expose.
func now() int64 {
	const monotonic = 1
	var value syscall.Timespec
	_, _, _ = syscall.Syscall(syscall.SYS_CLOCK_GETTIME, monotonic, uintptr(unsafe.Pointer(&value)), 0)
	return value.Nano()
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
