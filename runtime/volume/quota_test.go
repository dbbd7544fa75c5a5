package volume

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
)

// fakeQuota simulates a file system with project quotas. It measures current usage but does not
// enforce limits.
type fakeQuota struct {
	off        bool
	dirs       map[string]uint32
	limits     map[uint32]int64
	limitCalls int // number of Limit calls
}

func newFakeQuota() *fakeQuota {
	return &fakeQuota{dirs: map[string]uint32{}, limits: map[uint32]int64{}}
}

func (q *fakeQuota) Enforced(string) bool { return !q.off }

func (q *fakeQuota) Project(dir string) (uint32, error) { return q.dirs[dir], nil }

func (q *fakeQuota) Assign(dir string, project uint32) error {
	if _, err := os.Stat(dir); err != nil {
		return err
	}
	q.dirs[dir] = project
	return nil
}

func (q *fakeQuota) Limit(_ string, project uint32, bytes int64) error {
	q.limits[project] = wholeBlocks(bytes)
	q.limitCalls++
	return nil
}

func (q *fakeQuota) Used(_ string, project uint32) (bytes, files, limit int64, err error) {
	for dir, dirProject := range q.dirs {
		if dirProject != project {
			continue
		}
		b, _, err := disk.Used(dir, maxFiles)
		if err != nil {
			return 0, 0, 0, err
		}
		bytes += b
		err = filepath.WalkDir(dir, func(string, fs.DirEntry, error) error { files++; return nil })
		if err != nil {
			return 0, 0, 0, err
		}
	}
	return bytes, files, q.limits[project], nil
}

func TestFakeQuota(t *testing.T) { testQuota(t, newFakeQuota(), t.TempDir()) }

func testQuota(t *testing.T, q quota, dir string) {
	t.Helper()
	at := filepath.Join(dir, "volume")
	for name, size := range map[string]int{"a": 100 << 10, "sub/b": 200 << 10} {
		name = filepath.Join(at, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, make([]byte, size), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(os.Chmod(at, 0o777), os.Symlink("/etc/passwd", filepath.Join(at, "link")), unix.Mkfifo(filepath.Join(at, "pipe"), 0o600)); err != nil {
		t.Fatal(err)
	}
	const project = firstProject + 7
	if got, err := q.Project(at); err != nil || got != 0 {
		t.Fatalf("project of a new directory = %d, %v; want 0", got, err)
	}
	if err := errors.Join(q.Limit(dir, project, 10<<20+1), q.Assign(at, project), q.Assign(at, project)); err != nil {
		t.Fatal(err)
	}
	if got, err := q.Project(at); err != nil || got != project {
		t.Errorf("Project after Assign = %d, %v; want the assigned project", got, err)
	}
	if err := os.WriteFile(filepath.Join(at, "sub/later"), make([]byte, 100<<10), 0o600); err != nil {
		t.Fatal(err)
	}
	sync, err := os.Open(at)
	if err != nil {
		t.Fatal(err)
	}
	defer sync.Close()
	if err := unix.Syncfs(int(sync.Fd())); err != nil { // blocks are counted when they are allocated
		t.Fatal(err)
	}
	bytes, files, limit, err := q.Used(dir, project)
	if err != nil || bytes < 400<<10 || bytes > 500<<10 || files < 5 || limit != 10<<20+4096 {
		t.Errorf("Used = %d bytes, %d files, limit %d, %v; want 400 KiB, 5 to 7 files, and a limit of 10 MiB plus one block", bytes, files, limit, err)
	}
}
