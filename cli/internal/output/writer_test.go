package output

import (
	"context"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// blockedWriter blocks every write, like a pipe whose reader has stalled.
type blockedWriter struct{ release chan struct{} }

func (s blockedWriter) Write([]byte) (int, error) {
	<-s.release
	return 0, os.ErrClosed
}

func TestWriterAbandonsBlockedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blocked := blockedWriter{make(chan struct{})}
		defer close(blocked.release)
		ctx, cancel := context.WithCancel(t.Context())
		out := &writer{ctx: ctx, w: blocked}
		go func() {
			time.Sleep(time.Hour)
			cancel()
		}()
		start := time.Now()
		if _, err := out.Write([]byte("y\n")); err == nil {
			t.Error("blocked write succeeded, want an error")
		}
		if took := time.Since(start); took != time.Hour+writeGrace {
			t.Errorf("write returned after %s, want %s after the cancellation", took, writeGrace)
		}
		start = time.Now()
		if _, err := out.Write([]byte("y\n")); err == nil || time.Since(start) != 0 {
			t.Errorf("second write did not fail immediately: %v", err)
		}
	})
}

func TestWriterWritesAfterCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		var buf strings.Builder
		out := &writer{ctx: ctx, w: &buf}
		if _, err := out.Write([]byte("the last line")); err != nil || buf.String() != "the last line" {
			t.Errorf("Write after cancellation: got output %q and error %v, want the line and no error", buf.String(), err)
		}
	})
}
