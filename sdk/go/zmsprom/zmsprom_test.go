package zmsprom_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"zms"
	"zms/zmsprom"
)

func TestARegistryGetsCountersGaugesAndHistograms(t *testing.T) {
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
	client, err := sandbox.Connect(ctx)
	must(err)
	defer client.Close()
	registry := prometheus.NewPedanticRegistry()
	must(registry.Register(zmsprom.Collector{}))

	hasValue := map[dto.MetricType]bool{}
	for len(hasValue) < 3 {
		_, err := client.Send(ctx, "orders", zms.Message{})
		must(err)
		families, err := registry.Gather()
		must(err)
		for _, family := range families {
			first := family.GetMetric()[0]
			if first.GetCounter().GetValue()+first.GetGauge().GetValue()+float64(first.GetHistogram().GetSampleCount()) > 0 {
				hasValue[family.GetType()] = true
			}
		}
	}
}
