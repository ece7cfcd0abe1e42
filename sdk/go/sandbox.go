package zms

// #include "zms.h"
import "C"

import (
	"context"
	"runtime"
)

// Sandbox has in-process Kafka clusters and a registry, for a service's tests. It needs no server. Its
// clusters stop once it and its clients are unreachable.
type Sandbox struct{ handle *C.ZmsSandbox }

// NewSandbox starts a cluster for each name.
func NewSandbox(ctx context.Context, clusters ...string) (*Sandbox, error) {
	started, err := call(ctx, func(token C.uint64_t) *C.ZmsTask {
		return C.zms_sandbox_start(token, slice(encoder{}.texts(clusters)))
	})
	if err != nil {
		return nil, err
	}
	sandbox := &Sandbox{(*C.ZmsSandbox)(started.handle)}
	runtime.AddCleanup(sandbox, func(handle *C.ZmsSandbox) { C.zms_sandbox_free(handle) }, sandbox.handle)
	return sandbox, nil
}

// AddTopic creates a topic on every cluster, and registers it on one.
func (s *Sandbox) AddTopic(ctx context.Context, topic string, partitions int32, cluster string) error {
	return s.call(ctx, func(token C.uint64_t) *C.ZmsTask {
		return C.zms_sandbox_topic(token, s.handle, textSlice(topic), C.int32_t(partitions), textSlice(cluster))
	})
}

// AddGroup registers a group for a topic.
func (s *Sandbox) AddGroup(ctx context.Context, group, topic string) error {
	return s.call(ctx, func(token C.uint64_t) *C.ZmsTask {
		return C.zms_sandbox_group(token, s.handle, textSlice(group), textSlice(topic))
	})
}

// Migrate migrates a topic and its groups as `zmsctl topic migrate` does, and waits until that is complete.
func (s *Sandbox) Migrate(ctx context.Context, topic, cluster string) error {
	return s.call(ctx, func(token C.uint64_t) *C.ZmsTask {
		return C.zms_sandbox_migrate(token, s.handle, textSlice(topic), textSlice(cluster))
	})
}

// Connect returns a new client of the sandbox.
func (s *Sandbox) Connect(ctx context.Context, options ...Option) (*Client, error) {
	defer runtime.KeepAlive(s)
	return connect(ctx, s.handle, options)
}

func (s *Sandbox) call(ctx context.Context, start func(C.uint64_t) *C.ZmsTask) error {
	defer runtime.KeepAlive(s)
	_, err := call(ctx, start)
	return err
}
