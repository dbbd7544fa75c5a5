package blockdev

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

// A fakeSource reads as zeros, or fails while err is set.
type fakeSource struct {
	size int64
	err  error
}

func (s *fakeSource) Size() int64 { return s.size }

func (s *fakeSource) ReadAt(p []byte, _ int64) (int, error) {
	if s.err != nil {
		return 0, s.err
	}
	clear(p)
	return len(p), nil
}

func newTestOverlay(t *testing.T, source Source) *Overlay {
	t.Helper()
	overlay, err := NewOverlay(source, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = overlay.Close() })
	return overlay
}

func TestOverlayReadsAsWritten(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	testtier.Check(t, func(t *rapid.T) {
		const size = 6*blockSize + sectorSize
		original := make([]byte, size)
		rand.Read(original)
		want := slices.Clone(original)

		overlay, err := NewOverlay(bytes.NewReader(original), dir)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = overlay.Close() }()

		drawRange := func(t *rapid.T) (off int64, part []byte) {
			unit := rapid.SampledFrom([]int{1, sectorSize, blockSize}).Draw(t, "unit")
			start := rapid.IntRange(0, size/unit).Draw(t, "start")
			end := rapid.IntRange(start, size/unit).Draw(t, "end")
			return int64(start * unit), want[start*unit : end*unit]
		}
		t.Repeat(map[string]func(*rapid.T){
			"write": func(t *rapid.T) {
				off, part := drawRange(t)
				rand.Read(part)
				if _, err := overlay.WriteAt(part, off); err != nil {
					t.Fatal(err)
				}
			},
			"zero": func(t *rapid.T) {
				off, part := drawRange(t)
				clear(part)
				if err := overlay.Zero(off, int64(len(part))); err != nil {
					t.Fatal(err)
				}
			},
			"read": func(t *rapid.T) {
				off, part := drawRange(t)
				got := make([]byte, len(part))
				if _, err := overlay.ReadAt(got, off); err != nil || !bytes.Equal(got, part) {
					t.Fatalf("%d bytes at offset %d differ from what was written (error %v)", len(part), off, err)
				}
			},
		})

		if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
			t.Fatalf("the directory has %v (error %v), want no entries", entries, err)
		}
	})
}

func TestOverlayRemembersFirstError(t *testing.T) {
	t.Parallel()
	damaged := errors.New("damaged")
	for sourceErr, want := range map[error]error{damaged: damaged, io.EOF: io.ErrUnexpectedEOF} {
		source := &fakeSource{size: 2 * blockSize, err: sourceErr}
		overlay := newTestOverlay(t, source)
		block := make([]byte, blockSize)

		_, readErr := overlay.ReadAt(block, blockSize)
		source.err = nil
		_, writeErr := overlay.WriteAt(block, 0)

		for op, err := range map[string]error{"read": readErr, "write": writeErr, "flush": overlay.Flush(), "check": overlay.Check()} {
			if !errors.Is(err, want) {
				t.Errorf("%s after the error %q: got %v, want %v", op, sourceErr, err, want)
			}
		}
	}
}

func TestOverlayCheckNoticesDeletedSource(t *testing.T) {
	t.Parallel()
	source := &fakeSource{size: blockSize}
	overlay := newTestOverlay(t, source)
	if _, err := overlay.WriteAt(make([]byte, blockSize), 0); err != nil {
		t.Fatal(err)
	}
	if err := overlay.Check(); err != nil {
		t.Fatal(err)
	}

	source.err = fs.ErrNotExist
	if err := overlay.Check(); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v, want the error of the source", err)
	}
}

func TestOverlayRefusesInvalidAccess(t *testing.T) {
	t.Parallel()
	overlay := newTestOverlay(t, &fakeSource{size: blockSize})
	for _, off := range []int64{-1, blockSize - 1, 1 << 62} {
		if _, err := overlay.WriteAt([]byte("ab"), off); err == nil {
			t.Errorf("a write at offset %d succeeded", off)
		}
	}

	if err := overlay.Close(); err != nil {
		t.Fatal(err)
	}
	if err := overlay.Check(); !errors.Is(err, fs.ErrClosed) {
		t.Errorf("got %v after Close, want ErrClosed", err)
	}
}

func TestOverlayMemoryIsConstant(t *testing.T) {
	liveBytes := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	before := liveBytes()

	const size, writes = 16 << 40, 4096
	overlay := newTestOverlay(t, &fakeSource{size: size})
	block := make([]byte, blockSize)
	for i := range int64(writes) {
		if _, err := overlay.WriteAt(block, size-(i+1)*blockSize); err != nil {
			t.Fatal(err)
		}
	}

	if grown := liveBytes() - before; grown > 256<<10 {
		t.Errorf("the heap has grown by %d bytes after writes of %d", grown, writes*blockSize)
	}
}
