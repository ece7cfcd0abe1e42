// Package zmsprom adds the metrics of all zms clients in the process to a Prometheus registry.
package zmsprom

import (
	"math"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"zms"
)

// Collector is a [prometheus.Collector]. Register it once: prometheus.MustRegister(zmsprom.Collector{}).
type Collector struct{}

// Describe sends nothing, because the metrics depend on what the clients do.
func (Collector) Describe(chan<- *prometheus.Desc) {}

// Collect sends the current metrics.
func (Collector) Collect(metrics chan<- prometheus.Metric) {
	families, err := read()
	if err != nil {
		metrics <- prometheus.NewInvalidMetric(prometheus.NewInvalidDesc(err), err)
		return
	}
	for _, family := range families {
		for _, sample := range family.GetMetric() {
			metric, err := convert(family, sample)
			if err != nil {
				metric = prometheus.NewInvalidMetric(prometheus.NewInvalidDesc(err), err)
			}
			metrics <- metric
		}
	}
}

func read() (map[string]*dto.MetricFamily, error) {
	text, err := zms.Metrics()
	if err != nil {
		return nil, err
	}
	parser := expfmt.NewTextParser(model.UTF8Validation)
	return parser.TextToMetricFamilies(strings.NewReader(text))
}

func convert(family *dto.MetricFamily, sample *dto.Metric) (prometheus.Metric, error) {
	labels := prometheus.Labels{}
	for _, label := range sample.GetLabel() {
		labels[label.GetName()] = label.GetValue()
	}
	description := prometheus.NewDesc(family.GetName(), family.GetHelp(), nil, labels)
	switch family.GetType() {
	case dto.MetricType_COUNTER:
		return prometheus.NewConstMetric(description, prometheus.CounterValue, sample.GetCounter().GetValue())
	case dto.MetricType_HISTOGRAM:
		histogram, buckets := sample.GetHistogram(), map[float64]uint64{}
		for _, bucket := range histogram.GetBucket() {
			if !math.IsInf(bucket.GetUpperBound(), 1) {
				buckets[bucket.GetUpperBound()] = bucket.GetCumulativeCount()
			}
		}
		return prometheus.NewConstHistogram(description, histogram.GetSampleCount(), histogram.GetSampleSum(), buckets)
	default:
		// The SDK has no summaries and no untyped metrics.
		return prometheus.NewConstMetric(description, prometheus.GaugeValue, sample.GetGauge().GetValue())
	}
}
