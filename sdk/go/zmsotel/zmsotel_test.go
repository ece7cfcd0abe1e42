package zmsotel_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"go.opentelemetry.io/otel/codes"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"zms"
	"zms/zmsotel"
)

func TestATraceContinuesFromTheSenderThroughTheHandler(t *testing.T) {
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	sandbox, err := zms.NewSandbox(ctx, "a")
	must(err)
	must(errors.Join(sandbox.AddTopic(ctx, "orders", 1, "a"), sandbox.AddGroup(ctx, "billing", "orders")))
	must(sandbox.AddTopic(ctx, "invoices", 1, "a"))
	recorder := tracetest.NewSpanRecorder()
	provider := sdk.NewTracerProvider(sdk.WithSpanProcessor(recorder))
	client, err := sandbox.Connect(ctx, zmsotel.Tracing(provider))
	must(err)
	defer client.Close()

	request, root := provider.Tracer("test").Start(ctx, "request")
	_, err = client.Send(request, "orders", zms.Message{})
	must(err)
	must(client.Consume(ctx, "billing", func(ctx context.Context, _ *zms.Delivery) error {
		defer stop()
		_, err := client.Send(ctx, "invoices", zms.Message{Value: make([]byte, 2<<20)})
		return err
	}, zms.Backoff(time.Hour, time.Hour)))

	spans := map[string]sdk.ReadOnlySpan{}
	for _, span := range recorder.Ended() {
		spans[span.Name()] = span
	}
	parent := root.SpanContext()
	for i, name := range []string{"send orders", "process orders", "send invoices"} {
		span := spans[name]
		if span == nil || span.Parent().SpanID() != parent.SpanID() || (span.Status().Code == codes.Error) != (i > 0) {
			t.Fatalf("%s: %+v", name, span)
		}
		parent = span.SpanContext()
	}
}
