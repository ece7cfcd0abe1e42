package zms

// #include "zms.h"
import "C"

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
)

var customLogger atomic.Pointer[slog.Logger]

// levels maps the SDK's levels to those of slog.
var levels = map[C.int32_t]slog.Level{10: slog.LevelDebug, 20: slog.LevelInfo, 30: slog.LevelWarn, 40: slog.LevelError}

// SetLogger sets the logger of all clients in the process. The default is [slog.Default]. The package reads
// the logger's level here and at each [Connect].
func SetLogger(l *slog.Logger) {
	customLogger.Store(l)
	updateLogLevel()
}

func logger() *slog.Logger { return cmp.Or(customLogger.Load(), slog.Default()) }

func updateLogLevel() {
	lowest := C.int32_t(40)
	for number, level := range levels {
		if logger().Enabled(context.Background(), level) {
			lowest = min(lowest, number)
		}
	}
	C.zms_set_log_level(lowest)
}

func logEvent(event C.ZmsEvent) {
	fields := decoder(borrow(event.text))
	message := string(fields.field())
	var attributes []slog.Attr
	for len(fields) > 0 {
		attributes = append(attributes, slog.String(string(fields.field()), string(fields.field())))
	}
	logger().LogAttrs(context.Background(), levels[C.int32_t(event.token)], "zms: "+message, attributes...)
}
