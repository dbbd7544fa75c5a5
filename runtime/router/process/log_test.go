package process

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func readAll(t *testing.T, dir string, log Log, tail int) string {
	t.Helper()
	var out bytes.Buffer
	err := ReadLog(context.Background(), dir, log, LogOptions{Tail: tail}, func(lines []byte) error {
		out.Write(lines)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out.String()
}

const lineSize = 1000

// numbered returns the lines from first up to, but excluding, end.
func numbered(first, end int) string {
	var b strings.Builder
	for i := first; i < end; i++ {
		fmt.Fprintf(&b, "%*d\n", lineSize-1, i)
	}
	return b.String()
}

func appender(t *testing.T, dir string) func(string) {
	l, err := openLogFiles(dir, RouterLog, appendFlags)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.close)
	return func(lines string) {
		if err := l.append([]byte(lines)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestLogRotation(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if got := readAll(t, dir, RouterLog, -1); got != "" {
		t.Errorf("reading a missing log returned %q, want nothing", got)
	}
	writers := []func(string){appender(t, dir), appender(t, dir)}
	const batch = 100
	limit := int(RouterLog.fileSize()) / lineSize
	for end := batch; end < 5*limit; end += batch {
		writers[end/batch%2](numbered(end-batch, end))
		if end%(7*batch) != 0 {
			continue
		}
		got := readAll(t, dir, RouterLog, -1)
		kept := len(got) / lineSize
		if kept < min(end, limit) || kept > 2*(limit+batch) || got != numbered(end-kept, end) {
			t.Fatalf("after writing %d lines: the log has %d, want the most recent lines in order, within the size limit", end, kept)
		}
		for _, tail := range []int{0, 1, 150, 650, kept, kept + 1} {
			if got := readAll(t, dir, RouterLog, tail); got != numbered(end-min(tail, kept), end) {
				t.Fatalf("after writing %d lines: tail %d returned %d lines, want exactly the most recent ones", end, tail, len(got)/lineSize)
			}
		}
	}
}

func TestLogFollow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		ctx, cancel := context.WithCancel(t.Context())
		var got bytes.Buffer
		done := make(chan error)
		go func() {
			done <- ReadLog(ctx, dir, RouterLog, LogOptions{Follow: true}, func(lines []byte) error {
				got.Write(lines)
				return nil
			})
		}()
		synctest.Wait()
		write := appender(t, dir)
		var want strings.Builder
		for i := range 12 {
			lines := numbered(300*i, 300*(i+1)) + strings.Repeat("x", 2*readChunk) + "\n"
			write(lines)
			want.WriteString(lines)
			time.Sleep(followInterval)
			synctest.Wait()
		}
		cancel()
		if err := <-done; err != nil || got.String() != want.String() {
			t.Errorf("followed %d bytes, %v; want the %d that were written", got.Len(), err, want.Len())
		}
	})
}

func TestLogDropsLinesInsteadOfBlocking(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	w, err := openLog(dir, AccessLog)
	if err != nil {
		t.Fatal(err)
	}
	const fit = logBuffer / lineSize
	for i := range fit + 7 { // nothing drains the buffer yet
		w.Write([]byte(numbered(i, i+1)))
	}
	var messages bytes.Buffer
	go w.run(slog.New(slog.NewTextHandler(&messages, nil)))
	w.close(time.Minute)
	if got := readAll(t, dir, AccessLog, -1); got != numbered(0, fit) {
		t.Errorf("the log has %d lines, want the first %d", len(got)/lineSize, fit)
	}
	if !strings.Contains(messages.String(), "log=access lines=7") {
		t.Errorf("messages = %q, want a report of 7 dropped lines", &messages)
	}
}
