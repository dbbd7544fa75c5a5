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

// Not every kernel supports project quotas, so this test runs only if SKEIN_TEST_QUOTA_DIR names a
// directory that has them (ext4: mkfs -O quota,project, mount -o prjquota).
func TestKernelProjectQuota(t *testing.T) {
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

	// A process without CAP_SYS_RESOURCE, such as a container, cannot exceed the limit.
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
		t.Errorf("writing 2 MiB to a 1 MiB volume = %v, want a quota error", err)
	}
	if err := os.WriteFile(filepath.Join(dir, "beside"), make([]byte, 2<<20), 0o600); err != nil {
		t.Errorf("write outside the volume: %v", err)
	}
}

// asNobody runs f as an unprivileged user.
func asNobody(f func() error) error {
	done := make(chan error)
	go func() {
		// The thread is never unlocked, so it exits with the goroutine.
		runtime.LockOSThread()
		if _, _, errno := unix.RawSyscall(unix.SYS_SETRESUID, 65534, 65534, 65534); errno != 0 {
			done <- errno
			return
		}
		done <- f()
	}()
	return <-done
}

func TestVolumeLimit(t *testing.T) {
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
				t.Fatalf("Limit(%s) = %v, %v; want true, nil", id, enforced, err)
			}
		}
	}
	if q.limitCalls != 2 || q.dirs[s.persistent("v1")] == q.dirs[s.persistent("v2")] {
		t.Errorf("Limit was called %d times with projects %v; want 2 calls and a separate project for each volume", q.limitCalls, q.dirs)
	}
	if _, err := s.Limit("v1", 5<<20); err != nil {
		t.Fatal(err)
	}
	if u := must(s.Use("v1", false))(t); u.Limit != 5<<20 || u.Bytes < 100<<10 || u.Bytes > 200<<10 {
		t.Errorf("Use after raising the limit = %+v, want a limit of 5 MiB and about 100 KiB used", u)
	}
	if err := errors.Join(os.Mkdir(filepath.Join(s.cfg.KeepDir, ".copies"), 0o700), os.Rename(s.persistent("v2"), filepath.Join(s.cfg.KeepDir, ".copies/v2"))); err != nil {
		t.Fatal(err)
	}
	project := q.dirs[s.persistent("v2")]
	q.dirs[filepath.Join(s.cfg.KeepDir, ".copies/v2")] = project
	delete(q.dirs, s.persistent("v2"))
	if err := s.ClearReplicaLimits(); err != nil || q.limits[project] != 0 {
		t.Errorf("replica still has a limit of %d bytes, %v", q.limits[project], err)
	}
	q.off = true
	if u := must(s.Use("v1", false))(t); u.Limit != 0 || u.Bytes < 100<<10 || u.Bytes > 200<<10 {
		t.Errorf("Use without quotas = %+v, want no limit and about 100 KiB used", u)
	}
	if enforced, err := s.Limit("v1", 1<<20); enforced || err != nil {
		t.Errorf("Limit without quotas = %v, %v; want false, nil", enforced, err)
	}
	if _, err := s.Limit("../x", 1); err == nil || !strings.Contains(err.Error(), "not a valid directory name") {
		t.Errorf("Limit with an invalid name = %v, want an error about the name", err)
	}
	if all := must(s.Volumes())(t); len(all) != 1 || all["v1"] {
		t.Errorf("Volumes = %v, want only v1, not in the trash", all)
	}
}
