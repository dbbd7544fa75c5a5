//go:build kernel

package replication

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk/disktest"
)

func noErrors(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// volumeIn creates the empty volume v1 in dir.
func volumeIn(t *testing.T, dir string) *Store {
	t.Helper()
	s := Open(dir)
	noErrors(t, os.MkdirAll(s.volumePath("v1", dataDir), 0o700), writeJSON(s.volumePath("v1", identityFile), identity{ID: "v1", Generation: 1}))
	return s
}

func TestBtrfsSubvolumesAreReplicated(t *testing.T) {
	t.Parallel()
	a := volumeIn(t, disktest.Mount(t, "btrfs"))
	b := Open(memoryDir(t))
	for _, name := range []string{"one", "two"} { // their files get the same inode number
		dir := a.volumePath("v1", dataDir, name)
		if out, err := exec.Command("btrfs", "subvolume", "create", dir).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		write(t, dir+"/f", name)
		noErrors(t, os.Link(dir+"/f", dir+"/g"))
	}
	mounted := a.volumePath("v1", dataDir, "mounted")
	noErrors(t, os.Mkdir(mounted, 0o700), unix.Mount("test", mounted, "tmpfs", 0, ""))
	write(t, mounted+"/f", "not part of the volume")
	_, err := b.copyOne(t.Context(), a, single{ID: "v1", Generation: 1})
	noErrors(t, err)
	for _, name := range []string{"one/f", "one/g", "two/f", "two/g"} {
		wantText(t, b.replicaPath("v1", dataDir, name), name[:3])
	}
	if list, err := os.ReadDir(b.replicaPath("v1", dataDir, "mounted")); err != nil || len(list) > 0 {
		t.Errorf("mount point in the replica contains %v, %v; want it empty", list, err)
	}
}

func TestSecondWriteInTheSameSecondIsReplicated(t *testing.T) {
	t.Parallel()
	a := volumeIn(t, disktest.Mount(t, "ext4", "-I", "128"))
	b := Open(memoryDir(t))
	// Starting at a second boundary makes it likely that both writes get the same timestamp.
	time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second + clockTick)))
	for _, text := range []string{"one", "two"} {
		write(t, a.volumePath("v1", dataDir, "f"), text)
		time.Sleep(2 * clockTick)
		copyOnce(t, b, a)
		wantText(t, b.replicaPath("v1", dataDir, "f"), text)
	}
}

func TestReceiverWithSmallInodes(t *testing.T) {
	t.Parallel()
	a := volumeIn(t, mountDisk(t, "tmpfs", "skein", "size=8m"))
	b := Open(disktest.Mount(t, "ext4", "-I", "128"))
	file := a.volumePath("v1", dataDir, "caf\xe9")
	src := single{ID: "v1", Generation: 1}
	write(t, file, "data")
	large := make([]byte, 20_000)
	noErrors(
		t, unix.Setxattr(file, "trusted.large", large, 0), unix.Setxattr(file, "trusted.small", []byte("kept"), 0),
		unix.Lutimes(file, []unix.Timeval{{}, {Sec: 13e9}}),
	)
	for _, step := range []string{"first copy", "no change", "another file changes"} {
		if step == "another file changes" {
			write(t, a.volumePath("v1", dataDir, "other"), "x")
		}
		r, err := b.copyOne(t.Context(), a, src)
		if err != nil || !strings.Contains(r.Replica.Warning, `"trusted.large" of "caf\xe9"`) {
			t.Fatalf("%s: got warning %q, %v; want a warning about the large attribute", step, r.Replica.Warning, err)
		}
		if c, err := b.Verify(t.Context(), "v1"); err != nil || c.Damaged != 0 {
			t.Errorf("%s: Verify found %d damaged files, %v", step, c.Damaged, err)
		}
	}
	wantText(t, b.replicaPath("v1", dataDir, "caf\xe9"), "data")
	if _, err := unix.Getxattr(b.replicaPath("v1", dataDir, "caf\xe9"), "trusted.small", nil); err != nil {
		t.Errorf("read the attribute that fits: %v", err)
	}

	noErrors(t, unix.Removexattr(file, "trusted.large"))
	if r, err := b.copyOne(t.Context(), a, src); err != nil || r.Replica.Warning != "" {
		t.Errorf("after removing the attribute: got warning %q, %v; want no warning", r.Replica.Warning, err)
	}

	noErrors(t, unix.Setxattr(file, "trusted.overlay.redirect", large, 0))
	_, err := b.copyOne(t.Context(), a, src)
	if err == nil || errors.Is(err, ErrFull) || !strings.Contains(err.Error(), "trusted.overlay.redirect") || !strings.Contains(err.Error(), `caf\xe9`) {
		t.Errorf("with an essential attribute: %v, want an error that names it and the file", err)
	}
	if c, err := b.Verify(t.Context(), "v1"); err != nil || c.Number == 0 {
		t.Errorf("the last replica is no longer usable: %+v, %v", c, err)
	}
}

func TestLongPathsAndDistantTimesAreReplicated(t *testing.T) {
	t.Parallel()
	a := volumeIn(t, mountDisk(t, "tmpfs", "skein", "size=8m"))
	b := Open(mountDisk(t, "tmpfs", "skein", "size=8m"))
	from, err := os.OpenRoot(a.volumePath("v1", dataDir))
	noErrors(t, err)
	defer from.Close()
	deep := strings.Repeat(strings.Repeat("d", 200)+"/", 45)
	noErrors(t, from.MkdirAll(deep, 0o700), from.WriteFile(deep+"f", []byte("deep"), 0o600))
	times := map[string]int64{"future": 13e9, "past": -13e9}
	for name, sec := range times {
		noErrors(t, from.WriteFile(name, nil, 0o600), unix.UtimesNano(from.Name()+"/"+name, []unix.Timespec{{}, {Sec: sec}}))
	}
	_, err = b.copyOne(t.Context(), a, single{ID: "v1", Generation: 1})
	noErrors(t, err)
	to, err := os.OpenRoot(b.replicaPath("v1", dataDir))
	noErrors(t, err)
	defer to.Close()
	if got, err := to.ReadFile(deep + "f"); err != nil || string(got) != "deep" {
		t.Errorf("the deeply nested file contains %q, %.200v; want deep", got, err)
	}
	for name, sec := range times {
		info, err := to.Stat(name)
		noErrors(t, err)
		if info.ModTime().Unix() != sec {
			t.Errorf("%s has mtime %v, want the source's mtime", name, info.ModTime())
		}
	}
}
