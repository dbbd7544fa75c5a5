package consensus

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// repeatAfter is the minimum interval between warnings with the same message.
const repeatAfter = time.Minute

// raftLogger forwards the raft library's log to slog. The library logs every step, including every
// attempt to reach a peer that is down. Messages are therefore logged at debug level, except that
// each distinct error is logged as a warning once a minute.
type raftLogger struct {
	log     *slog.Logger
	name    string
	args    []any
	limiter *logLimiter
}

type logLimiter struct {
	mu   sync.Mutex
	last map[string]time.Time
}

var _ hclog.Logger = (*raftLogger)(nil)

func newRaftLogger(log *slog.Logger) *raftLogger {
	return &raftLogger{
		log:     log.With("component", "raft"),
		limiter: &logLimiter{last: make(map[string]time.Time)},
	}
}

// allow reports whether msg was not logged within repeatAfter. The map stays small because the
// library has only a few dozen constant messages.
func (c *logLimiter) allow(msg string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if last, ok := c.last[msg]; ok && time.Since(last) < repeatAfter {
		return false
	}
	c.last[msg] = time.Now()
	return true
}

// Log implements hclog.Logger.
func (b *raftLogger) Log(level hclog.Level, msg string, args ...any) {
	slogLevel := slog.LevelDebug
	if level < hclog.Debug {
		slogLevel -= 4
	}
	if level >= hclog.Error && b.limiter.allow(msg) {
		slogLevel = slog.LevelWarn
	}
	ctx := context.Background() // the library passes no context
	if !b.log.Enabled(ctx, slogLevel) {
		return
	}
	b.log.Log(ctx, slogLevel, msg, slogArgs(args)...)
}

// slogArgs converts the library's log arguments to slog's conventions.
func slogArgs(args []any) []any {
	out := make([]any, len(args))
	for i, arg := range args {
		switch v := arg.(type) {
		case hclog.Format:
			format, _ := v[0].(string)
			out[i] = fmt.Sprintf(format, v[1:]...)
		case string:
			if i%2 == 0 && v == "error" {
				v = "err"
			}
			out[i] = v
		default:
			out[i] = arg
		}
	}
	return out
}

func (b *raftLogger) Trace(msg string, args ...any) { b.Log(hclog.Trace, msg, args...) }
func (b *raftLogger) Debug(msg string, args ...any) { b.Log(hclog.Debug, msg, args...) }
func (b *raftLogger) Info(msg string, args ...any)  { b.Log(hclog.Info, msg, args...) }
func (b *raftLogger) Warn(msg string, args ...any)  { b.Log(hclog.Warn, msg, args...) }
func (b *raftLogger) Error(msg string, args ...any) { b.Log(hclog.Error, msg, args...) }

func (b *raftLogger) debug() bool { return b.log.Enabled(context.Background(), slog.LevelDebug) }

func (b *raftLogger) IsTrace() bool { return false }
func (b *raftLogger) IsDebug() bool { return b.debug() }
func (b *raftLogger) IsInfo() bool  { return b.debug() }
func (b *raftLogger) IsWarn() bool  { return b.debug() }
func (b *raftLogger) IsError() bool { return true }

func (b *raftLogger) ImpliedArgs() []any { return b.args }
func (b *raftLogger) Name() string       { return b.name }

// With returns a logger that adds args to every record.
func (b *raftLogger) With(args ...any) hclog.Logger {
	clone := *b
	clone.log = b.log.With(slogArgs(args)...)
	clone.args = append(append([]any(nil), b.args...), args...)
	return &clone
}

// Named returns a logger for a component of the library. The name is not passed to slog.
func (b *raftLogger) Named(name string) hclog.Logger {
	named := *b
	named.name = name
	return &named
}

func (b *raftLogger) ResetNamed(name string) hclog.Logger { return b.Named(name) }
func (b *raftLogger) SetLevel(hclog.Level)                {}

func (b *raftLogger) GetLevel() hclog.Level {
	if b.debug() {
		return hclog.Debug
	}
	return hclog.Error
}

func (b *raftLogger) StandardLogger(*hclog.StandardLoggerOptions) *log.Logger {
	return slog.NewLogLogger(b.log.Handler(), slog.LevelDebug)
}

func (b *raftLogger) StandardWriter(opts *hclog.StandardLoggerOptions) io.Writer {
	return b.StandardLogger(opts).Writer()
}
