// Package zmsotel traces sends and handler calls with OpenTelemetry. Its spans and headers are those of the
// Rust and Python clients, so one trace can cover services in all three languages.
package zmsotel

import (
	"context"
	"errors"
	"slices"
	"strconv"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"zms"
)

// Tracing makes a client create spans with a provider, such as otel.GetTracerProvider().
func Tracing(provider trace.TracerProvider) zms.Option {
	return zms.WithTracer(tracer{provider.Tracer("zms-sdk")})
}

type tracer struct{ trace.Tracer }

var w3c propagation.TraceContext

// StartSend continues the trace in the message's headers. If there is none, it continues the caller's trace
// and adds the headers.
func (t tracer) StartSend(ctx context.Context, topic string, message *zms.Message) func(zms.Receipt, error) {
	carrier := (*headers)(&message.Headers)
	ctx, span := t.Start(w3c.Extract(ctx, carrier), "send "+topic, trace.WithSpanKind(trace.SpanKindProducer), operation("send", topic))
	if !slices.Contains(carrier.Keys(), "traceparent") {
		w3c.Inject(ctx, carrier)
	}
	return func(at zms.Receipt, err error) {
		switch {
		case err == nil:
			span.SetAttributes(place(at.Cluster, at.Partition, at.Offset)...)
		case errors.Is(err, zms.ErrOutcomeUnknown):
			fail(span, "outcome_unknown", err)
		default:
			fail(span, "not_sent", err)
		}
		span.End()
	}
}

// ContinueTrace makes an output a child of the context's span, if there is one.
func (tracer) ContinueTrace(ctx context.Context, message *zms.Message) {
	if trace.SpanContextFromContext(ctx).IsValid() {
		isTrace := func(header zms.Header) bool { return slices.Contains(w3c.Fields(), header.Name) }
		message.Headers = slices.DeleteFunc(message.Headers, isTrace)
		w3c.Inject(ctx, (*headers)(&message.Headers))
	}
}

// StartProcess continues the trace of a single message. A batch starts a new trace, with a link to that of
// each message.
func (t tracer) StartProcess(ctx context.Context, deliveries []*zms.Delivery) (context.Context, func(error)) {
	first := deliveries[0]
	options := []trace.SpanStartOption{
		trace.WithSpanKind(trace.SpanKindConsumer),
		operation("process", first.Topic),
		trace.WithAttributes(attribute.String("messaging.consumer.group.name", zms.Group(ctx))),
		trace.WithAttributes(place(first.Cluster, first.Partition, first.Offset)...),
	}
	var parent trace.SpanContext
	if len(deliveries) == 1 {
		parent = senderOf(first)
	} else {
		options = append(options, trace.WithAttributes(attribute.Int("messaging.batch.message_count", len(deliveries))))
		for _, delivery := range deliveries {
			if sender := senderOf(delivery); sender.IsValid() {
				options = append(options, trace.WithLinks(trace.Link{SpanContext: sender}))
			}
		}
	}
	ctx, span := t.Start(trace.ContextWithSpanContext(ctx, parent), "process "+first.Topic, options...)
	return ctx, func(err error) {
		if err != nil {
			fail(span, "_OTHER", err)
		}
		span.End()
	}
}

func senderOf(delivery *zms.Delivery) trace.SpanContext {
	return trace.SpanContextFromContext(w3c.Extract(context.Background(), (*headers)(&delivery.Headers)))
}

func operation(name, topic string) trace.SpanStartOption {
	return trace.WithAttributes(
		attribute.String("messaging.operation.name", name),
		attribute.String("messaging.operation.type", name),
		attribute.String("messaging.destination.name", topic),
	)
}

func place(cluster string, partition int32, offset int64) []attribute.KeyValue {
	attributes := []attribute.KeyValue{
		attribute.String("zms.cluster", cluster),
		attribute.String("messaging.destination.partition.id", strconv.Itoa(int(partition))),
	}
	system := zms.MessagingSystem(cluster)
	if system != "" {
		attributes = append(attributes, attribute.String("messaging.system", system))
	}
	// The conventions have an offset only for Kafka.
	offsetName := "zms.offset"
	if system == "kafka" {
		offsetName = "messaging.kafka.offset"
	}
	if offset >= 0 {
		attributes = append(attributes, attribute.Int64(offsetName, offset))
	}
	return attributes
}

func fail(span trace.Span, errorType string, err error) {
	span.SetAttributes(attribute.String("error.type", errorType))
	span.SetStatus(codes.Error, err.Error())
}

// headers is a propagation.TextMapCarrier.
type headers []zms.Header

func (h *headers) Get(name string) string { return string((&zms.Delivery{Headers: *h}).Header(name)) }

func (h *headers) Set(name, value string) {
	*h = append(*h, zms.Header{Name: name, Value: []byte(value)})
}

func (h *headers) Keys() (names []string) {
	for _, header := range *h {
		names = append(names, header.Name)
	}
	return names
}
