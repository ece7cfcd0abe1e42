package zms_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"zms"
)

func TestOptionsOverrideTheEnvironmentWhichOverridesTheFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "zms.toml")
	if err := os.WriteFile(file, []byte("producer.buffer = '200kB'"), 0o600); err != nil {
		t.Fatal(err)
	}
	// The error for a buffer that is too small names half of its size.
	hasShare := func(want string, options ...zms.Option) {
		_, err := zms.Connect(t.Context(), "", append(options, zms.ConfigFile(file))...)
		if !errors.Is(err, zms.ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("%v lacks %s", err, want)
		}
	}
	hasShare("100000 bytes")
	t.Setenv("ZMS_PRODUCER_BUFFER", "400kB")
	hasShare("200000 bytes")
	hasShare("300000 bytes", zms.Setting("producer.buffer", "600kB"))
}

func TestInvalidSettingsAreNamed(t *testing.T) {
	d := deploy(t, 1, zms.Setting("resolve_timeout", "500ms"))
	_, err := d.sandbox.Connect(d.ctx, zms.Setting("producer.bufer", "1MiB"))
	matches(t, err, zms.ErrConfig)
	if !strings.Contains(err.Error(), "did you mean buffer") {
		t.Error(err)
	}
	handler := func(context.Context, *zms.Delivery) error { return nil }
	matches(t, d.client.Consume(d.ctx, "billing", handler, zms.Workers(0)), zms.ErrConfig)
	matches(t, d.client.Consume(d.ctx, "billing", handler, zms.ViaRetryTopic()), zms.ErrConfig)
	matches(t, d.client.Consume(d.ctx, "billing", nil), zms.ErrConfig)
	matches(t, d.client.Consume(d.ctx, "unknown", handler), zms.ErrRegistry)
}

type watcher struct{ hasSeen atomic.Bool }

func (w *watcher) Write(line []byte) (int, error) {
	if text := string(line); strings.Contains(text, "level=WARN msg=\"zms: message skipped") && strings.Contains(text, "group=watched") {
		w.hasSeen.Store(true)
	}
	return len(line), nil
}

func TestHealthMetricsAndLogs(t *testing.T) {
	d := deploy(t, 1)
	var logs watcher
	zms.SetLogger(slog.New(slog.NewTextHandler(&logs, nil)))
	d.must(d.sandbox.AddGroup(d.ctx, "watched", "orders"))
	d.send(0, 1)
	seen, _ := d.consume("watched", func(context.Context, *zms.Delivery) error { return errBad }, zms.Attempts(1), zms.ThenSkip())
	seen.atLeast(1)
	eventually(t, "the log record", logs.hasSeen.Load)
	eventually(t, "readiness", func() bool { return d.client.Health().Ready })
	if health := d.client.Health(); !health.Alive || !strings.Contains(string(health.Report), `"group":"watched"`) {
		t.Errorf("%s", health.Report)
	}
	eventually(t, "the group's metrics", func() bool {
		text, err := zms.Metrics()
		return err == nil && strings.Contains(text, `="watched"`)
	})
}
