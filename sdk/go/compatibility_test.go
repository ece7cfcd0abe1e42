package zms_test

// The exported names of each release. This file stops compiling when one is removed or changes its type.

import (
	"context"
	"encoding/json"
	"log/slog"
	"time"

	"zms"
)

var _ = []*error{
	&zms.ErrNotSent, &zms.ErrOutcomeUnknown, &zms.ErrBufferFull, &zms.ErrClosed, &zms.ErrRetryable,
	&zms.ErrConfig, &zms.ErrRegistry, &zms.ErrSubscription, &zms.ErrShutdown,
}

var (
	_ func(context.Context, string, ...zms.Option) (*zms.Client, error) = zms.Connect
	_ func(context.Context, ...string) (*zms.Sandbox, error)            = zms.NewSandbox
	_ func(error) error                                                 = zms.DeadLetter
	_ func(error) error                                                 = zms.Permanent
	_ func(time.Duration, error) error                                  = zms.RetryAfter
	_ func() (string, error)                                            = zms.Metrics
	_ func(*slog.Logger)                                                = zms.SetLogger

	_ func(string) zms.Option         = zms.ConfigFile
	_ func(string) zms.Option         = zms.Instance
	_ func(string, string) zms.Option = zms.Setting
	_ func(time.Duration) zms.Option  = zms.ShutdownTimeout

	_ func(int) zms.ConsumeOption                          = zms.Attempts
	_ func(time.Duration, time.Duration) zms.ConsumeOption = zms.Backoff
	_ func(time.Duration) zms.ConsumeOption                = zms.BatchWait
	_ func() zms.ConsumeOption                             = zms.Broadcast
	_ func() zms.ConsumeOption                             = zms.ByKey
	_ func(string, string) zms.ConsumeOption               = zms.ConsumeSetting
	_ func(string, ...string) zms.ConsumeOption            = zms.Tags
	_ func() zms.ConsumeOption                             = zms.ThenDeadLetter
	_ func() zms.ConsumeOption                             = zms.ThenSkip
	_ func() zms.ConsumeOption                             = zms.Unordered
	_ func() zms.ConsumeOption                             = zms.ViaRetryTopic
	_ func(int) zms.ConsumeOption                          = zms.Workers

	_ func(context.Context, *zms.Delivery) error   = zms.Handler(nil)
	_ func(context.Context, []*zms.Delivery) error = zms.BatchHandler(nil)
	_ func(*[]string)                              = zms.ConsumeOption(nil)
	_ func(*zms.Delivery, string) []byte           = (*zms.Delivery).Header
)

var _ interface {
	Close() error
	Consume(context.Context, string, zms.Handler, ...zms.ConsumeOption) error
	ConsumeBatches(context.Context, string, int, zms.BatchHandler, ...zms.ConsumeOption) error
	Flush(context.Context) error
	Health() zms.Health
	Send(context.Context, string, zms.Message) (zms.Receipt, error)
	SendBatch(context.Context, string, []zms.Message) ([]zms.SendResult, error)
	SendFunc(context.Context, string, zms.Message, func(zms.Receipt, error))
} = (*zms.Client)(nil)

var _ interface {
	AddGroup(context.Context, string, string) error
	AddTopic(context.Context, string, int32, string) error
	Connect(context.Context, ...zms.Option) (*zms.Client, error)
	Migrate(context.Context, string, string) error
} = (*zms.Sandbox)(nil)

// fields compiles only if each field has exactly the type T.
func fields[T any](...*T) {}

func _(message zms.Message, header zms.Header) {
	fields[[]byte](&message.Value, &message.Key, &header.Value)
	fields[[]zms.Header](&message.Headers)
	fields[string](&message.Tag, &message.ID, &header.Name)
	fields[*int32](&message.Partition)
	fields[time.Time](&message.Timestamp, &message.DeliverAt)
}

func _(delivery zms.Delivery) {
	fields[[]byte](&delivery.Value, &delivery.Key)
	fields[[]zms.Header](&delivery.Headers)
	fields[string](&delivery.ID, &delivery.Cluster, &delivery.Topic)
	fields[int32](&delivery.Partition)
	fields[int64](&delivery.Offset)
	fields[time.Time](&delivery.Timestamp)
	fields[int](&delivery.Attempt)
}

func _(result zms.SendResult, receipt zms.Receipt) {
	fields[zms.Receipt](&result.Receipt)
	fields[error](&result.Err)
	fields[string](&receipt.Cluster)
	fields[int32](&receipt.Partition)
	fields[int64](&receipt.Offset)
	fields[time.Time](&receipt.Timestamp)
}

func _(health zms.Health) {
	fields[bool](&health.Ready, &health.Alive)
	fields[json.RawMessage](&health.Report)
}

// Added in version 0.1.3.

var (
	_ func(context.Context) string          = zms.Group
	_ func(context.Context) <-chan struct{} = zms.Stopping
	_ func(error) string                    = zms.KindOf
	_ func(int64) zms.Position              = zms.AtOffset
	_ func(time.Time) zms.Position          = zms.AtTime
	_ func(zms.Tracer) zms.Option           = zms.WithTracer
	_ func(time.Duration) zms.ConsumeOption = zms.HandlerTimeout

	_ func(func(context.Context, zms.AssignmentChange) error) zms.ConsumeOption = zms.OnAssignment

	_ = []zms.AssignmentKind{zms.Assigned, zms.Revoked, zms.Lost}
	_ = []zms.Position{zms.Earliest, zms.Latest}
)

var _ interface {
	Pause(string, ...int32) error
	Resume(string, ...int32) error
	Seek(context.Context, string, string, int32, zms.Position) (int64, error)
} = (*zms.Client)(nil)

// Programs implement Tracer, so it can neither lose nor gain a method.
type releasedTracer interface {
	StartSend(context.Context, string, *zms.Message) func(zms.Receipt, error)
	StartProcess(context.Context, []*zms.Delivery) (context.Context, func(error))
}

var (
	_ zms.Tracer     = releasedTracer(nil)
	_ releasedTracer = zms.Tracer(nil)
)

func _(change zms.AssignmentChange) {
	fields[zms.AssignmentKind](&change.Kind)
	fields[string](&change.Cluster, &change.Topic)
	fields[[]int32](&change.Partitions)
}
