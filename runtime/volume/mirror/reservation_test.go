package mirror_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/volume/mirror"
)

func wantAllocated(t *testing.T, d mirror.Dir, when string, atLeast, atMost int64) {
	t.Helper()
	if got, err := d.Allocated(); err != nil || got < atLeast || got > atMost {
		t.Errorf("%s: the image occupies %d bytes (%v), want %d to %d", when, got, err, atLeast, atMost)
	}
}

func TestDirReleasesOnlyEmptySpace(t *testing.T) {
	t.Parallel()
	d := mirror.Dir(t.TempDir())
	f, err := d.Open(mirror.ImageFile)
	must(t, err)
	defer f.Close()
	must(t, f.Reserve(32*mib))

	want := make([]byte, 48*mib)
	for _, off := range []int64{0, 5*mib + 100, 32*mib - 7} { // not synced
		copy(want[off:], "content")
		_, err := f.WriteAt([]byte("content"), off)
		must(t, err)
	}

	must(t, f.Release(0, 32*mib))
	wantAllocated(t, d, "released", 1, 8*mib)
	must(t, f.Zero(8*mib, 16*mib), f.Release(32*mib, 16*mib))
	wantAllocated(t, d, "trimmed and grown", 1, 8*mib)
	must(t, f.Reserve(48*mib), f.Zero(8*mib, 16*mib))
	wantAllocated(t, d, "reserved again", 48*mib, 49*mib)

	got, err := os.ReadFile(filepath.Join(string(d), mirror.ImageFile))
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("the image has %d bytes, or other data (%v)", len(got), err)
	}
}

func TestIdleCopyReleasesReservation(t *testing.T) {
	t.Parallel()
	d := mirror.Dir(t.TempDir())
	must(t, d.ReleaseReservation())
	if names, err := d.List(); err != nil || len(names) > 0 {
		t.Fatalf("a directory without an image now has %v (%v)", names, err)
	}

	f, err := d.Open(mirror.ImageFile)
	must(t, err)
	must(t, f.Reserve(32*mib))
	_, err = f.WriteAt(fill(1, mib), 4*mib)
	must(t, err, f.Close(), d.WriteFile("copy.json", []byte(`{"image":"a","size":33554432}`)))

	must(t, d.ReleaseReservation())
	wantAllocated(t, d, "released", mib, 8*mib)
	if meta, err := mirror.ReadMeta(d); err != nil || !meta.Unreserved || meta.Image != "a" {
		t.Errorf("the copy has %+v (%v), want it marked as unreserved", meta, err)
	}
}

func TestCopyReservesAgainAfterRestart(t *testing.T) {
	t.Parallel()
	scenario(t, options{}, func(c *cluster) {
		n := c.nodes[1]
		free := func() int64 {
			free, _ := n.disk.Mount().Free() // the fake never fails
			return free
		}
		c.populate(1, 8, sectorSize)
		n.disk.SetFree(mib)

		c.copyOn(n).SetReserved(false)
		c.grow(64 * mib)
		c.sleep(5 * time.Second)
		if s := c.status(n); free() < 30*mib || s.Problem != "" {
			c.t.Fatalf("the released copy leaves %d bytes and has the status %+v; want it to grow without space", free(), s)
		}

		c.crash(n)
		c.boot(n) // with a reservation, for which the disk is too small
		c.sleep(10 * time.Second)
		if s := c.status(n); s.Failed || s.Problem == "" || !c.inSync(n) {
			c.t.Errorf("without room, the copy has the status %+v; want it to work and to report the problem", s)
		}

		n.disk.SetFree(70 * mib)
		c.sleep(40 * time.Second)
		if s := c.status(n); free() > 8*mib || s.Problem != "" {
			c.t.Errorf("with room, the copy leaves %d bytes and has the status %+v; want it reserved", free(), s)
		}
	})
}
