package power

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
)

// content writes out a disk state with put and returns the contents of path, or "-" if it does not
// exist.
func content(t *testing.T, put func(string) error, path string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "disk")
	if err := put(dir); err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(filepath.Join(dir, path))
	if err != nil {
		return "-"
	}
	return string(data)
}

func TestOnlySyncedDataIsDurable(t *testing.T) {
	d := &Disk{root: newDir()}
	file := &node{}
	if err := d.rename("", map[string]*node{"a": file}); err != nil {
		t.Fatal(err)
	}
	d.write(file, 0, []byte("old"))
	expect := func(when, lost, kept string) {
		t.Helper()
		if got := content(t, d.Lost, "a"); got != lost {
			t.Errorf("%s: Lost content = %q, want %q", when, got, lost)
		}
		if got := content(t, d.Kept, "a"); got != kept {
			t.Errorf("%s: Kept content = %q, want %q", when, got, kept)
		}
	}
	expect("written", "-", "old")
	file.sync(d.seq)
	expect("file synced, directory not synced", "-", "old")
	d.root.sync(d.seq)
	expect("synced", "old", "old")
	syncStart := d.seq
	d.write(file, 0, []byte("new"))
	file.sync(syncStart)
	expect("written during the sync", "old", "new")
	d.resize(file, 1, true)
	expect("cut", "old", "n")
	if err := d.rename("", map[string]*node{"a": nil, "b": file}); err != nil {
		t.Fatal(err)
	}
	expect("renamed", "old", "-")
	d.root.sync(d.seq)
	expect("directory synced, file not synced", "-", "-")
	if got := content(t, d.Lost, "b"); got != "old" {
		t.Errorf("renamed file contains %q, want the synced content", got)
	}
}

func TestTornWriteKeepsSectorsIntact(t *testing.T) {
	d := &Disk{root: newDir()}
	file := &node{}
	if err := d.rename("", map[string]*node{"a": file}); err != nil {
		t.Fatal(err)
	}
	d.write(file, 0, bytes.Repeat([]byte("o"), 4*sector))
	file.sync(d.seq)
	d.root.sync(d.seq)
	d.write(file, sector/2, bytes.Repeat([]byte("n"), 3*sector))
	rng := rand.New(rand.NewPCG(1, 1))
	mixed := 0
	for range 50 {
		got := content(t, func(dir string) error { return d.Torn(dir, rng) }, "a")
		changes := 0
		for i := 1; i < len(got); i++ {
			if got[i] == got[i-1] {
				continue
			}
			changes++
			if at := i % sector; at != 0 && i != sector/2 && i != 3*sector+sector/2 {
				t.Fatalf("a sector is torn at %d", i)
			}
		}
		if len(got) != 4*sector {
			t.Fatalf("file size = %d, want %d", len(got), 4*sector)
		}
		if changes > 2 {
			mixed++
		}
	}
	if mixed == 0 {
		t.Error("no write was torn in the middle")
	}
}
