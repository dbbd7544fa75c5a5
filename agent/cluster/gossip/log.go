package gossip

import (
	"bytes"
	"log"
	"log/slog"
)

// newMemberlistLogger forwards memberlist's log to a slog.Logger. memberlist's errors are transient
// or caused by peers, so they are logged at Warn at most.
func newMemberlistLogger(logger *slog.Logger) *log.Logger { return log.New(logWriter{logger}, "", 0) }

type logWriter struct{ logger *slog.Logger }

// Write logs one memberlist line of the form "[LEVEL] memberlist: text".
func (b logWriter) Write(line []byte) (int, error) {
	text := bytes.TrimSpace(line)
	emit := b.logger.Debug
	if bytes.HasPrefix(text, []byte("[ERR]")) && !bytes.Contains(text, []byte("Push/Pull with")) {
		emit = b.logger.Warn
	}
	if _, after, ok := bytes.Cut(text, []byte("memberlist: ")); ok {
		text = after
	}
	emit("memberlist message", "text", string(text))
	return len(line), nil
}
