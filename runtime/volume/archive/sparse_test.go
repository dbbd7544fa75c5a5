package archive

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/backup/sparsetar"
)

// hugeSize is far more than a test could read or hash before it times out.
const hugeSize = 8 << 40

func writeAt(t *testing.T, path string, size, offset int64, text string) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	noError(t, err)
	_, err = f.WriteAt([]byte(text), offset)
	noError(t, err, f.Truncate(size), f.Close(), os.Chtimes(path, time.Unix(1e9, 0), time.Unix(1e9, 0)))
}

func wantAt(t *testing.T, path string, size, offset int64, want string) {
	t.Helper()
	f, err := os.Open(path)
	noError(t, err)
	defer f.Close()
	got := make([]byte, len(want))
	_, err = f.ReadAt(got, offset)
	noError(t, err)
	if end, _ := f.Seek(0, io.SeekEnd); end != size || string(got) != want {
		t.Errorf("%s has %d bytes and %q at %d, want %d and %q", path, end, got, offset, size, want)
	}
}

func TestHugeHolesAreSkipped(t *testing.T) {
	t.Parallel()
	dir, restored := t.TempDir(), t.TempDir()
	file := filepath.Join(dir, "disk.img")
	writeAt(t, file, hugeSize, hugeSize/2, "first")
	noError(t, os.Link(file, filepath.Join(dir, "link")), os.WriteFile(filepath.Join(dir, "plain"), []byte("plain"), 0o600))
	full, res := save(t, dir, "one")
	if res.Format != 2 {
		t.Errorf("format %d, want 2", res.Format)
	}
	_, changes := storedChain(t, "huge-holes") // of the same tree; replaces "first"
	_, err := Check(t.Context(), bytes.NewReader(changes))
	noError(t, err)
	_, err = Unpack(t.Context(), restored, 1<<20, bytes.NewReader(full), bytes.NewReader(changes))
	noError(t, err)
	wantAt(t, filepath.Join(restored, "link"), hugeSize, hugeSize/2, "other")
	wantAt(t, filepath.Join(restored, "plain"), 5, 0, "plain")

	zr, err := decompress(bytes.NewReader(full))
	noError(t, err)
	defer zr.Close()
	plain, err := io.ReadAll(zr)
	noError(t, err)
	for from, to := range map[string]string{"first": "fir5t", "4398046511104\n": "4398046515200\n"} {
		bad := bytes.Replace(plain, []byte(from), []byte(to), 1)
		if _, err := Check(t.Context(), bytes.NewReader(compressed(t, bad))); !errors.Is(err, ErrDamaged) {
			t.Errorf("%q in place of %q: got %v, want ErrDamaged", to, from, err)
		}
	}
}

func TestPlanPrefersTheCompatibleFormat(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		size int64
		want int
	}{{holeBudget / 2, 1}, {holeBudget, 2}} {
		dir := t.TempDir()
		writeAt(t, dir+"/a", tt.size, 0, "a")
		writeAt(t, dir+"/b", tt.size, 0, "b")
		p, err := newPlan(t.Context(), dir)
		noError(t, err)
		if p.format != tt.want {
			t.Errorf("two files of %d bytes: format %d, want %d", tt.size, p.format, tt.want)
		}
	}
}

func TestSparseChecksumIgnoresTheLayout(t *testing.T) {
	t.Parallel()
	dense, split := newChecksum(t.Context(), true), newChecksum(t.Context(), true)
	data := make([]byte, 5*sparsetar.SumBlock)
	copy(data[2*sparsetar.SumBlock-2:], "data")
	noError(t, dense.add(0, data), split.add(2*sparsetar.SumBlock-2, []byte("d")), split.add(2*sparsetar.SumBlock-1, []byte("ata")))
	a, _ := dense.finish(int64(len(data)))
	b, _ := split.finish(int64(len(data)))
	if a != b {
		t.Errorf("equal content has different checksums %x and %x", a, b)
	}
}
