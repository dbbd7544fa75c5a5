//go:build kernel

package dirsnapshot

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/dev/testtier"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/disk/disktest"
)

// An ext4Disk can lose its power.
type ext4Disk struct{ image, dir string }

func run(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
}

func newDisk(t *testing.T) *ext4Disk {
	d := &ext4Disk{image: filepath.Join(t.TempDir(), "memory", "image"), dir: t.TempDir()}
	mountMemory(t, filepath.Dir(d.image), 64)
	must(t, os.WriteFile(d.image, nil, 0o600), os.Truncate(d.image, 48<<20))
	run(t, "mkfs.ext4", "-q", "-b", "4096", d.image)
	d.mount(t)
	t.Cleanup(func() { _ = unix.Unmount(d.dir, unix.MNT_DETACH) })
	return d
}

func (d *ext4Disk) mount(t *testing.T) { run(t, "mount", "-t", "ext4", "-o", "loop", d.image, d.dir) }

// The flags of EXT4_IOC_SHUTDOWN select what survives.
const (
	keepAll      = 0 // as after kill -9
	keepMetadata = 1
	keepSynced   = 2
)

func (d *ext4Disk) cut(t *testing.T, keep int) {
	const shutdown = 0x8004587d
	f, err := os.Open(d.dir)
	must(t, err)
	defer f.Close()
	must(t, unix.IoctlSetPointerInt(int(f.Fd()), shutdown, keep))
}

// cutAtEveryStep calls prepare and work on empty disks, cuts the power at one step of work or after its end, and
// calls check after the reboot. finished means that work has reported success.
func cutAtEveryStep(t *testing.T, prepare func(*world), work func(*world) error, check func(w *world, finished bool)) {
	disks := []*ext4Disk{newDisk(t), newDisk(t)}
	modes := []int{keepSynced, keepMetadata, keepAll}

	round := func(step, keep int) (wasCut bool) {
		must(t, os.RemoveAll(disks[0].dir+"/snapshots"), os.RemoveAll(disks[1].dir+"/data"))
		w := worldIn(t, disks[0].dir, disks[1].dir)
		prepare(w)
		for _, d := range disks {
			f, err := os.Open(d.dir)
			must(t, err, unix.Syncfs(int(f.Fd())), f.Close())
		}

		cut := func() {
			for _, d := range disks {
				d.cut(t, keep)
			}
		}
		w.step = func(name string) {
			step--
			if step == -1 {
				t.Logf("cutting the power before %q, with flag %d", name, keep)
				wasCut = true
				cut()
			}
		}
		err := work(w)
		if !wasCut {
			must(t, err)
			cut()
		}

		w.stop()
		for _, d := range disks {
			must(t, disktest.Unmount(d.dir))
			d.mount(t)
		}
		w.restart()
		check(w, !wasCut)
		w.stop()
		return wasCut
	}

	for step := 0; ; step++ {
		wasCut := round(step, modes[step%len(modes)])
		for i := 1; i < len(modes) && (!wasCut || testtier.Size(false, false, true)); i++ {
			round(step, modes[(step+i)%len(modes)])
		}
		if !wasCut {
			return
		}
	}
}

func writeOldVersion(w *world) {
	write(w.t, w.data+"/db", noise(1, 40<<10))
	write(w.t, w.data+"/pages/home", "old")
	write(w.t, w.data+"/linked", "old")
	must(w.t, os.Link(w.data+"/linked", w.data+"/pages/link"), os.Symlink("db", w.data+"/current"))
}

func writeNewVersion(w *world) {
	writeAt(w.t, w.data+"/db", 20<<10, noise(2, 40<<10))
	write(w.t, w.data+"/linked", "new")
	write(w.t, w.data+"/cache/index", "new")
	must(w.t, os.Remove(w.data+"/pages/home"), os.Remove(w.data+"/current"))
}

func TestPowerCutDuringSnapshot(t *testing.T) {
	var old, updated map[string]string
	prepare := func(w *world) {
		writeOldVersion(w)
		old = describeTree(t, w.data)
		w.take("old")
		writeNewVersion(w)
		updated = describeTree(t, w.data)
	}
	work := func(w *world) error {
		_, err := w.tryTake("new")
		return err
	}

	cutAtEveryStep(t, prepare, work, func(w *world, finished bool) {
		w.pass(time.Minute)
		if !slices.Contains(w.stored(), "new") {
			wantEqual(t, "success without a snapshot", finished, false)
			_, err := w.archive("new", w.data, "")
			wantEqual(t, "the snapshot is missing", errors.Is(err, fs.ErrNotExist), true)
			w.take("new")
		}

		w.revertTo("old", "1")
		wantEqual(t, "old files", describeTree(t, w.data), old)
		w.revertTo("new", "2")
		wantEqual(t, "new files", describeTree(t, w.data), updated)
	})
}

func TestPowerCutDuringRevert(t *testing.T) {
	var old, updated map[string]string
	prepare := func(w *world) {
		writeOldVersion(w)
		old = describeTree(t, w.data)
		w.take("old")
		writeNewVersion(w)
		updated = describeTree(t, w.data)
	}
	work := func(w *world) error {
		if _, err := w.PrepareRevert(t.Context(), w.request("old", "1")); err != nil {
			return err
		}
		return w.Revert(t.Context(), w.request("old", "1"))
	}

	cutAtEveryStep(t, prepare, work, func(w *world, finished bool) {
		if !w.isHeld(w.data) {
			want := updated
			if finished || w.records.read().ended("1") != nil {
				want = old
			}
			wantEqual(t, "files that containers can mount", describeTree(t, w.data), want)
		}

		must(t, work(w))
		wantEqual(t, "reverted files", describeTree(t, w.data), old)
		wantEqual(t, "held", w.isHeld(w.data), false)
		w.revertTo("before-1", "2")
		wantEqual(t, "files that were set aside", describeTree(t, w.data), updated)
	})
}

func TestPowerCutDuringCollection(t *testing.T) {
	var kept map[string]string
	prepare := func(w *world) {
		writeOldVersion(w)
		w.take("old")
		writeNewVersion(w)
		kept = describeTree(t, w.data)
		w.take("new")
	}
	work := func(w *world) error {
		_, err := w.Sync(t.Context(), &skeinv1.SyncDirectoriesRequest{Delete: []string{"old"}})
		w.pass(time.Minute)
		return err
	}

	cutAtEveryStep(t, prepare, work, func(w *world, _ bool) {
		if slices.Contains(w.stored(), "old") {
			wantEqual(t, "old database", w.saved("old", "db"), noise(1, 40<<10))
		}
		must(t, os.RemoveAll(w.data))
		w.revertTo("new", "1")
		wantEqual(t, "files", describeTree(t, w.data), kept)
	})
}
