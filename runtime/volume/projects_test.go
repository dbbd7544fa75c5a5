//go:build kernel

package volume

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// Not every kernel is built with project quotas, so this test runs only where SKEIN_TEST_QUOTA_DIR
// names a directory that has them (ext4: mkfs -O quota,project, mount -o prjquota).
func TestTheKernelCountsByProject(t *testing.T) {
	parent := os.Getenv("SKEIN_TEST_QUOTA_DIR")
	if parent == "" {
		t.Skip("SKEIN_TEST_QUOTA_DIR is not set")
	}
	dir := must(os.MkdirTemp(parent, "skein-test-"))(t)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if !(projects{}).Enforced(dir) {
		t.Fatalf("the file system of %s does not enforce project quotas", dir)
	}
	testQuota(t, projects{}, dir)

	// A program without CAP_SYS_RESOURCE, as containers are, is refused what is above the limit.
	if err := (projects{}).Limit(dir, firstProject+7, 1<<20); err != nil {
		t.Fatal(err)
	}
	root, err := os.OpenRoot(filepath.Join(dir, "volume"))
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	err = asNobody(func() error { return root.WriteFile("large", make([]byte, 2<<20), 0o600) })
	if !errors.Is(err, unix.EDQUOT) && !errors.Is(err, unix.ENOSPC) {
		t.Errorf("2 MiB were written into a volume of 1 MiB: %v", err)
	}
	if err := os.WriteFile(filepath.Join(dir, "beside"), make([]byte, 2<<20), 0o600); err != nil {
		t.Errorf("another folder suffers: %v", err)
	}
}

// asNobody runs f as a user without rights.
func asNobody(f func() error) error {
	done := make(chan error)
	go func() {
		// The thread ends with the goroutine, as it is never unlocked.
		runtime.LockOSThread()
		if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, 65534, 65534, 65534); errno != 0 {
			done <- errno
			return
		}
		done <- f()
	}()
	return <-done
}

func TestAVolumeIsHeldToItsSize(t *testing.T) {
	s, _ := open(t)
	q := newFakeQuota()
	s.quota = q
	for _, id := range []string{"v1", "v2"} {
		at := must(s.Persistent(t.Context(), "p1", "c.0", len(id), Persistent{ID: id, New: true}, ""))(t)
		if err := os.WriteFile(filepath.Join(at, "f"), make([]byte, 100<<10), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := unmount(at); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			if enforced, err := s.Limit(id, 1<<20); err != nil || !enforced {
				t.Fatalf("%s: %v, %v", id, enforced, err)
			}
		}
	}
	if q.set != 2 || q.folders[s.persistent("v1")] == q.folders[s.persistent("v2")] {
		t.Errorf("limits were set %d times, for %v", q.set, q.folders)
	}
	if _, err := s.Limit("v1", 5<<20); err != nil {
		t.Fatal(err)
	}
	if u := must(s.Use("v1", false))(t); u.Limit != 5<<20 || u.Bytes < 100<<10 || u.Bytes > 200<<10 {
		t.Errorf("after it has grown: %+v", u)
	}
	if err := errors.Join(os.Mkdir(filepath.Join(s.cfg.KeepDir, ".copies"), 0o700), os.Rename(s.persistent("v2"), filepath.Join(s.cfg.KeepDir, ".copies/v2"))); err != nil {
		t.Fatal(err)
	}
	project := q.folders[s.persistent("v2")]
	q.folders[filepath.Join(s.cfg.KeepDir, ".copies/v2")] = project
	delete(q.folders, s.persistent("v2"))
	if err := s.FreeCopies(); err != nil || q.limits[project] != 0 {
		t.Errorf("what is a copy now is still held to %d bytes, %v", q.limits[project], err)
	}
	q.off = true
	if u := must(s.Use("v1", false))(t); u.Limit != 0 || u.Bytes < 100<<10 || u.Bytes > 200<<10 {
		t.Errorf("without quotas: %+v", u)
	}
	if enforced, err := s.Limit("v1", 1<<20); enforced || err != nil {
		t.Errorf("without quotas it is held to its size: %v, %v", enforced, err)
	}
	if _, err := s.Limit("../x", 1); err == nil || !strings.Contains(err.Error(), "no name") {
		t.Errorf("a bad name: %v", err)
	}
	if all := must(s.Volumes())(t); len(all) != 1 || all["v1"] {
		t.Errorf("there are %v", all)
	}
}
