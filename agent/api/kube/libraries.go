package kube

import (
	"context"
	"log/slog"
	"sync"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	"k8s.io/klog/v2"

	"github.com/skein-dev/skein/agent/object/inputsize"
)

// limitJSONPatch bounds the growth of an object by "copy" operations, each of which can double it.
// The library only has a process-wide setting.
var limitJSONPatch = sync.OnceFunc(func() { jsonpatch.AccumulatedCopySizeLimit = int64(inputsize.MaxCopied) })

// RedirectLogs sends the output of Kubernetes' libraries to logger at the debug level, because they
// also log the mistakes of clients as errors. It affects the whole process.
func RedirectLogs(logger *slog.Logger) {
	klog.SetSlogLogger(slog.New(debugHandler{logger.With("component", "kubernetes").Handler()}))
}

// debugHandler lowers records to the debug level. It drops those of klog's verbose levels.
type debugHandler struct{ slog.Handler }

func (h debugHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo && h.Handler.Enabled(ctx, slog.LevelDebug)
}

func (h debugHandler) Handle(ctx context.Context, r slog.Record) error {
	if !h.Enabled(ctx, r.Level) { // klog does not call Enabled for errors
		return nil
	}
	r.Level = slog.LevelDebug
	return h.Handler.Handle(ctx, r)
}

func (h debugHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return debugHandler{h.Handler.WithAttrs(attrs)}
}

func (h debugHandler) WithGroup(name string) slog.Handler {
	return debugHandler{h.Handler.WithGroup(name)}
}
