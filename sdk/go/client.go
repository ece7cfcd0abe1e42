package zms

// #include "zms.h"
import "C"

import (
	"context"
	"encoding/json"
	"runtime"
	"time"
)

// Client sends to any topic and consumes with any group. It is safe for concurrent use, and a service needs
// only one.
type Client struct {
	// handle is freed once the Client is unreachable, so each use is followed by runtime.KeepAlive.
	handle          *C.ZmsClient
	shutdownTimeout time.Duration
	tracer          Tracer
	running         subscriptions
}

// Connect connects to the registry at an address such as "zk1:2181,zk2:2181/prod". If the address is empty,
// it comes from ZMS_ZK or the [ConfigFile], unless the client has a [Kafka] address instead. The context limits
// only this call.
func Connect(ctx context.Context, zookeeper string, options ...Option) (*Client, error) {
	if zookeeper != "" {
		options = append([]Option{Setting("zookeeper.connect", zookeeper)}, options...)
	}
	return connect(ctx, nil, options)
}

func connect(ctx context.Context, sandbox *C.ZmsSandbox, options []Option) (*Client, error) {
	config := config{shutdownTimeout: 10 * time.Second}
	for _, option := range options {
		option(&config)
	}
	updateLogLevel()
	connected, err := call(ctx, func(token C.uint64_t) *C.ZmsTask {
		return C.zms_connect(token, textSlice(config.file), slice(encoder{}.texts(config.settings)), sandbox)
	})
	if err != nil {
		return nil, err
	}
	client := &Client{handle: (*C.ZmsClient)(connected.handle), shutdownTimeout: config.shutdownTimeout, tracer: config.tracer}
	// A client that was not closed flushes first, which must not delay the program's other cleanups.
	free := func(handle *C.ZmsClient) { go func() { C.zms_client_free(handle) }() }
	runtime.AddCleanup(client, free, client.handle)
	return client, nil
}

// Close stops the consumers, and waits until every send has its result and its callback has returned. It
// returns [ErrShutdown] if messages or handlers were unfinished after the [ShutdownTimeout].
//
// Call it before main returns. Go runs no code at exit, so a send whose result is outstanding may be lost.
func (c *Client) Close() error {
	defer runtime.KeepAlive(c)
	_, err := call(context.Background(), func(token C.uint64_t) *C.ZmsTask {
		return C.zms_close(token, c.handle, milliseconds(c.shutdownTimeout))
	})
	ctx, cancel := context.WithTimeout(context.Background(), max(c.shutdownTimeout, time.Second))
	defer cancel()
	if c.Flush(ctx) != nil && err == nil {
		return &failure{"shutdown", "a callback has not returned", []error{ErrShutdown}}
	}
	return err
}

// Health is a client's state, for probes.
type Health struct {
	// Ready is true if every consumer has joined its group and every topic in use can be sent to.
	Ready bool `json:"ready"`
	// Alive is false if a consumer has failed in a way that a restart may fix.
	Alive bool `json:"alive"`
	// Report has the details as JSON, with the same keys as in Rust.
	Report json.RawMessage `json:"-"`
}

// Health returns the client's state, without a request to any server.
func (c *Client) Health() Health {
	defer runtime.KeepAlive(c)
	report, err := call(context.Background(), func(token C.uint64_t) *C.ZmsTask {
		return C.zms_health(token, c.handle)
	})
	health := Health{Report: json.RawMessage(report.text)}
	if err != nil || json.Unmarshal(health.Report, &health) != nil {
		return Health{}
	}
	return health
}

// Metrics returns the metrics of all clients in the process, in Prometheus's text format. Clients update them
// every 10 seconds.
func Metrics() (string, error) {
	metrics, err := call(context.Background(), func(token C.uint64_t) *C.ZmsTask { return C.zms_metrics(token) })
	return metrics.text, err
}

func milliseconds(d time.Duration) C.uint64_t {
	d = max(d, 0)
	if d%time.Millisecond != 0 {
		return C.uint64_t(d/time.Millisecond) + 1
	}
	return C.uint64_t(d / time.Millisecond)
}
