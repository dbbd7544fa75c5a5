package snapshot

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func files(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for _, e := range entries {
		out = append(out, e.Name())
	}
	return out
}

func TestRetention(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"notes.txt", "skein-20000101T000000Z.snap", ".skein-20000101T020000Z.snap.new"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		var index atomic.Uint64
		var full atomic.Bool
		index.Store(1)
		k := New(Config{
			Dir: dir, Interval: time.Hour, Keep: 2, Logger: slog.New(slog.DiscardHandler),
			Index: func() (uint64, bool) { return index.Load(), true },
			Write: func(_ context.Context, w io.Writer) error {
				_, err := io.WriteString(w, "state")
				if full.Load() {
					err = errors.New("no space left on device")
				}
				return err
			},
		})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- k.Run(ctx) }()
		hour := func() { time.Sleep(time.Hour); synctest.Wait() }
		time.Sleep(time.Minute)
		hour()
		if got := files(t, dir); len(got) != 3 || got[0] != "notes.txt" {
			t.Errorf("after an hour: got %v, want notes.txt, the old snapshot and a new one", got)
		}
		hour()
		if got := files(t, dir); len(got) != 3 {
			t.Errorf("snapshot written although the index is unchanged: %v", got)
		}
		for i := range uint64(3) {
			index.Store(2 + i)
			hour()
		}
		before := files(t, dir)
		if len(before) != 3 || before[1] < "skein-2000010" {
			t.Errorf("got %v, want notes.txt and the two newest snapshots", before)
		}
		index.Store(9)
		full.Store(true)
		hour()
		if got := files(t, dir); len(got) != len(before) || got[1] != before[1] {
			t.Errorf("full disk: got %v, want %v", got, before)
		}
		full.Store(false)
		hour()
		if got := files(t, dir); got[2] == before[2] {
			t.Errorf("no new snapshot after space was freed: %v", got)
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
