//go:build kernel

package image

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/opencontainers/go-digest"
	"golang.org/x/sys/unix"
)

// A syncSpy is a content store that calls onSync before it syncs an incomplete blob.
type syncSpy struct {
	content.Store
	onSync func() error
}

func (s syncSpy) Writer(ctx context.Context, opts ...content.WriterOpt) (content.Writer, error) {
	w, err := s.Store.Writer(ctx, opts...)
	return syncSpyWriter{w, s.onSync}, err
}

type syncSpyWriter struct {
	content.Writer
	onSync func() error
}

func (w syncSpyWriter) Sync() error {
	if err := w.onSync(); err != nil {
		return err
	}
	return w.Writer.(content.Syncer).Sync()
}

func TestLargeBlobIsSyncedInParts(t *testing.T) {
	t.Parallel()
	syncs := 0
	count := func() error {
		syncs++
		return nil
	}

	first := open(t, t.TempDir())
	first.content = syncSpy{first.content, count}
	archive, _ := simple(t, "web:1", random(t, "data", writebackSize*5/2))
	desc := load(t, first, archive)[0].Descriptor
	if syncs != 2 {
		t.Errorf("the import synced %d parts, want 2", syncs)
	}

	syncs = 0
	second := open(t, t.TempDir())
	second.content = syncSpy{second.content, count}
	must(t, second.Fetch(t.Context(), "web:1", desc, &peer{store: first}, nil))
	if syncs != 2 {
		t.Errorf("the download synced %d parts, want 2", syncs)
	}
}

func TestDownloadStartsOverAfterFailedSync(t *testing.T) {
	t.Parallel()
	from, desc := source(t, random(t, "data", writebackSize*3/2))
	var offsets []int64
	from.fault = func(_ string, offset int64, r io.Reader) io.Reader {
		offsets = append(offsets, offset)
		return r
	}

	s := open(t, t.TempDir())
	s.backoff = time.Millisecond
	failed := false
	s.content = syncSpy{s.content, func() error {
		if failed {
			return nil
		}
		failed = true
		return unix.EIO
	}}

	must(t, s.Fetch(t.Context(), "web:1", desc, from, nil))
	if !failed {
		t.Fatal("the download was never synced")
	}
	if offset := slices.Max(offsets); offset != 0 {
		t.Errorf("the download resumed at offset %d, want 0", offset)
	}
}

// The test is not parallel, because other tests sync the whole file system.
func TestUnpackLimitsUnwrittenData(t *testing.T) {
	const layerSize = writebackSize * 5 / 2
	for _, files := range []int{1, 160} {
		t.Run(fmt.Sprint(files, " files"), func(t *testing.T) {
			text := strings.Repeat("x", layerSize/files)
			var entries []entry
			for i := range files {
				entries = append(entries, file(fmt.Sprint(i), text))
			}
			data := layer(t, entries...)

			upper := t.TempDir()
			_, err := applyLayer(bytes.NewReader(data), upper, nil, digest.FromBytes(data), Limits{}.withDefaults())
			must(t, err)

			// Truncation cancels the writes that have not been sent to the disk.
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			before := canceledWrites(t)
			for _, e := range entries {
				must(t, os.Truncate(filepath.Join(upper, e.Name), 0))
			}
			if unwritten := canceledWrites(t) - before; unwritten > writebackSize {
				t.Errorf("%d bytes were left for the final sync, want at most %d", unwritten, writebackSize)
			}
		})
	}
}

// canceledWrites returns how many bytes of dirty pages the current thread has discarded.
func canceledWrites(t *testing.T) int {
	t.Helper()
	stats, err := os.ReadFile("/proc/thread-self/io")
	must(t, err)

	_, value, _ := strings.Cut(string(stats), "_write_bytes:")
	var n int
	_, err = fmt.Sscan(value, &n)
	must(t, err)
	return n
}
