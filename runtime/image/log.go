package image

import (
	"io"
	"log/slog"

	"github.com/containerd/log"
	"github.com/sirupsen/logrus"
)

// Bridge returns a logrus entry that forwards the logs of containerd's packages to slog. Errors are
// logged as warnings, because they are also returned to the caller.
//
// Bridge also silences the global logrus logger, which would write to standard error. containerd
// uses that logger where it has no context. The only message known to be logged there is that a
// filesystem lacks fsverity.
func Bridge(logger *slog.Logger) *log.Entry {
	logrus.SetOutput(io.Discard)
	l := logrus.New()
	l.SetOutput(io.Discard)
	l.SetLevel(logrus.DebugLevel)
	l.AddHook(hook{logger})
	return logrus.NewEntry(l)
}

type hook struct{ logger *slog.Logger }

func (hook) Levels() []logrus.Level { return logrus.AllLevels }

func (h hook) Fire(e *logrus.Entry) error {
	level := slog.LevelDebug
	if e.Level <= logrus.WarnLevel {
		level = slog.LevelWarn
	}
	attrs := make([]slog.Attr, 0, len(e.Data))
	for k, v := range e.Data {
		if k == logrus.ErrorKey {
			k = "err"
		}
		attrs = append(attrs, slog.Any(k, v))
	}
	h.logger.LogAttrs(e.Context, level, e.Message, attrs...)
	return nil
}
