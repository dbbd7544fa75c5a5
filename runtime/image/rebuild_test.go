//go:build kernel

package image

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func (w *crashFixture) asides() []string {
	w.t.Helper()
	found, err := filepath.Glob(filepath.Join(w.dir, asidePrefix+"*"))
	must(w.t, err)
	return found
}

// expectUsable checks that the image needs no download.
func (w *crashFixture) expectUsable(s *Store) {
	w.t.Helper()
	must(w.t, s.Collect(w.t.Context()))
	if _, err := s.Resolve(w.t.Context(), "web:1@"+w.desc.Digest); err != nil {
		w.t.Fatal(err)
	}
	w.check(s, "kept")
	w.check(s, "new")
}

func zeroPage(path string, page int) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()

	_, err = f.WriteAt(make([]byte, os.Getpagesize()), int64(page*os.Getpagesize()))
	return err
}

func TestDamagedDatabaseIsRebuilt(t *testing.T) {
	t.Parallel()
	damages := map[string]func(path string) error{
		"deleted":   os.Remove,
		"emptied":   func(path string) error { return os.Truncate(path, 0) },
		"truncated": func(path string) error { return os.Truncate(path, int64(3*os.Getpagesize())) },
	}
	for page := range 12 { // the headers, the free list, and used and free pages
		damages[fmt.Sprint("page ", page)] = func(path string) error { return zeroPage(path, page) }
	}

	for _, name := range []string{"meta.db", "snapshots/metadata.db"} {
		for how, damage := range damages {
			t.Run(filepath.Base(name)+"/"+how, func(t *testing.T) {
				t.Parallel()
				w := newCrashFixture(t)
				must(t, damage(filepath.Join(w.dir, name)))
				w.expectUsable(open(t, w.dir))
			})
		}
	}
}

func TestInterruptedRebuildStartsOver(t *testing.T) {
	t.Parallel()
	w := newCrashFixture(t)
	s := open(t, w.dir)
	must(t, s.Remove(t.Context(), "web:1"))
	must(t, os.WriteFile(s.rebuildMarker(), nil, 0o600))
	must(t, s.Close())

	w.expectUsable(open(t, w.dir))
}

func TestRebuildWithoutBlobs(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	must(t, open(t, dir).Close())
	damage(t, filepath.Join(dir, "meta.db"))

	if list, err := open(t, dir).List(t.Context()); err != nil || len(list) != 0 {
		t.Errorf("List = %v, %v; want no images", list, err)
	}
}

func TestRebuildKeepsRootFilesystemsForAWeek(t *testing.T) {
	t.Parallel()
	w := newCrashFixture(t)
	s := open(t, w.dir)
	if found := w.asides(); len(found) != 0 {
		t.Fatalf("an intact store was set aside in %v", found)
	}
	root := mounted(t, s, "kept", w.desc.Digest)
	must(t, os.WriteFile(filepath.Join(root, "note"), []byte("written"), 0o600))
	must(t, s.Close())

	must(t, os.Remove(filepath.Join(w.dir, "meta.db")))
	must(t, open(t, w.dir).Close())
	if files := readDirTree(t, root); files["note"] != "written" || files["bin/demo"] != "a program" {
		t.Errorf("the running container has the files %v", files)
	}

	laterBoot := func(o *Options) { o.BootID = "later" }
	must(t, open(t, w.dir, laterBoot).Close())
	if found := w.asides(); len(found) != 1 {
		t.Fatalf("after a reboot, the store has set aside %v, want one directory", found)
	}

	expired := time.Now().Add(-keepAside - time.Hour)
	must(t, os.Chtimes(w.asides()[0], expired, expired))
	must(t, open(t, w.dir).Close())
	if len(w.asides()) != 1 {
		t.Error("the files of a running container were removed")
	}

	must(t, open(t, w.dir, laterBoot).Close())
	if found := w.asides(); len(found) != 0 {
		t.Errorf("%v did not expire", found)
	}
}
