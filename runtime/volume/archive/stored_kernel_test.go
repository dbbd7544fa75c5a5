//go:build kernel

package archive

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
	"github.com/skein-dev/skein/runtime/volume/mirror/changes"
)

// storeAndRestore backs up a directory as blocks, and returns the restored directory.
func storeAndRestore(t *testing.T, file *memoryFile, src Source, cache *Cache) (restored string, read int64) {
	t.Helper()
	file.data = nil
	w := blocks.NewWriter(&blocks.Key{}, file)
	stored, err := StoreBlocks(t.Context(), w, src, cache)
	noError(t, err)
	_, err = stored.Write(t.Context(), w, About{})
	noError(t, err)

	restored = t.TempDir()
	_, err = Unpack(t.Context(), restored, 1<<30, bytes.NewReader(compressed(t, file.data)))
	noError(t, err)
	return restored, stored.Read
}

func randomData(n int) []byte {
	data := make([]byte, n)
	rand.Read(data)
	return data
}

func TestStoredBlocksPreserveAllFileTypes(t *testing.T) {
	t.Parallel()
	dir := newTestVolume(t)
	for name, data := range map[string][]byte{
		"plain":          randomData(maxPlainSize),
		"large":          randomData(2*readSize + 1),
		"zeros":          make([]byte, maxPlainSize+1),
		"starts-as-zero": append(make([]byte, 40<<10), 1),
	} {
		noError(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	noError(t, os.Link(filepath.Join(dir, "large"), filepath.Join(dir, "large-link")))

	file := &memoryFile{stored: map[blocks.ID][]byte{}}
	restored, _ := storeAndRestore(t, file, Source{Dir: dir}, NewCache(changes.Position{}))
	want := describeTree(t, dir)
	if diff := cmp.Diff(want, describeTree(t, restored)); diff != "" {
		t.Errorf("restored tree (-want +got):\n%s", diff)
	}

	byHand := t.TempDir()
	unpackByHand(t, byHand, compressed(t, file.data))
	run(t, byHand, "sha256sum", "--quiet", "-c", "SHA256SUMS")
	if diff := cmp.Diff(want, describeTree(t, filepath.Join(byHand, dataDir))); diff != "" {
		t.Errorf("tree from tar (-want +got):\n%s", diff)
	}
}

// A testDevice is an ext4 image whose files a test changes without touching their metadata.
type testDevice struct {
	t     *testing.T
	image string
	files map[string][]byte
	log   *changes.Log
	cache *Cache // of the last snapshot

	reads   atomic.Int64
	readErr error
}

func (d *testDevice) ReadAt(p []byte, off int64) (int, error) {
	d.reads.Add(1)
	image, err := os.Open(d.image)
	if err != nil {
		return 0, err
	}
	defer image.Close()

	n, err := image.ReadAt(p, off)
	return n, errors.Join(err, d.readErr)
}

const testFileSize = 1 << 20

func newTestDevice(t *testing.T) *testDevice {
	return newDeviceWith(t, map[string][]byte{"a": randomData(testFileSize), "b": randomData(testFileSize), "c": randomData(testFileSize)})
}

func newDeviceWith(t *testing.T, files map[string][]byte) *testDevice {
	d := &testDevice{t: t, image: filepath.Join(t.TempDir(), "image"), files: files, log: changes.NewLog()}
	tree := t.TempDir()
	for name := range files {
		noError(t, os.WriteFile(filepath.Join(tree, name), d.files[name], 0o600))
	}

	if out, err := exec.Command("mke2fs", "-q", "-t", "ext4", "-b", "4096", "-d", tree, d.image, "16M").CombinedOutput(); err != nil {
		t.Fatalf("mke2fs: %v: %s", err, out)
	}
	return d
}

// overwrite changes the middle of a file on the device, as a store into a memory map does.
func (d *testDevice) overwrite(name string) {
	part := d.files[name][testFileSize/2:][:64]
	content, err := os.ReadFile(d.image)
	noError(d.t, err)
	off := bytes.Index(content, part)

	rand.Read(part)
	copy(content[off:], part)
	noError(d.t, os.WriteFile(d.image, content, 0o600))
	d.log.Record(int64(off), int64(len(part)))
}

// snapshot calls use with the mounted image, and a Cache that continues the previous one.
func (d *testDevice) snapshot(use func(dir string, cache *Cache)) {
	content, err := os.ReadFile(d.image)
	path := filepath.Join(d.t.TempDir(), "snapshot")
	noError(d.t, err, os.WriteFile(path, content, 0o600))

	loop, err := blockdev.Attach(path)
	noError(d.t, err)
	defer loop.Close()
	root, err := loop.MountReadOnly()
	noError(d.t, err)
	defer root.Close()

	cache := NewCache(d.log.Mark())
	if d.cache != nil {
		cache.Continue(d.cache, d.log.Between(d.cache.Position(), cache.Position()))
	}
	use(disk.PathAt(int(root.Fd()), "."), cache)

	var stored bytes.Buffer
	noError(d.t, cache.Write(&stored))
	d.cache, err = ParseCache(stored.Bytes())
	noError(d.t, err)
}

func (d *testDevice) checkFiles(step, dir string) {
	d.t.Helper()
	for name, want := range d.files {
		if got, err := os.ReadFile(filepath.Join(dir, name)); !bytes.Equal(got, want) {
			d.t.Errorf("%s: %s has the wrong content (%v)", step, name, err)
		}
	}
}

func TestStoreBlocksReadsOnlyWhatItMust(t *testing.T) {
	t.Parallel()
	d := newTestDevice(t)
	file := &memoryFile{stored: map[blocks.ID][]byte{}}

	for _, step := range []struct {
		name   string
		change func()
		files  int64 // that are read
	}{
		{"first backup", func() {}, 3},
		{"no change", func() {}, 0},
		{"change with the same times", func() { d.overwrite("b") }, 1},
		{"block is no longer stored", func() { delete(file.stored, (&blocks.Key{}).Sum(d.files["c"][:16<<10])) }, 1},
		{"no further change", func() {}, 0},
		{"record of changes is lost", func() {
			d.overwrite("a")
			d.log = changes.NewLog()
		}, 3},
	} {
		step.change()
		d.snapshot(func(dir string, cache *Cache) {
			restored, read := storeAndRestore(t, file, Source{Dir: dir, Device: d}, cache)
			d.checkFiles(step.name, restored)
			if read != step.files*testFileSize {
				t.Errorf("%s: read %d bytes, want %d files", step.name, read, step.files)
			}
		})
	}
}

func TestDamagedFileIsReadAgain(t *testing.T) {
	t.Parallel()
	file := &memoryFile{stored: map[blocks.ID][]byte{}}

	// The first backup has read the damage of a. That of b is found later, and is in no backup.
	d := newTestDevice(t)
	for i, reused := range []map[string]bool{{"a": false}, {"a": false, "b": true}, {"b": true}} {
		d.snapshot(func(dir string, cache *Cache) {
			storeAndRestore(t, file, Source{Dir: dir}, cache)
			for path, want := range reused {
				if got, err := cache.ForgetIfRead(dir, path); got != want || err != nil {
					t.Errorf("backup %d: ForgetIfRead(%s) = %t, %v; want %t", i, path, got, err, want)
				}
			}
		})
	}
}

func TestNeighbouringFilesShareARead(t *testing.T) {
	t.Parallel()
	files := map[string][]byte{
		"large": randomData(5*readSize + 1),
		"holes": slices.Concat(randomData(5000), make([]byte, 2*readSize), randomData(5000), make([]byte, readSize)),
	}
	for i := range 300 {
		files[fmt.Sprint(i)] = randomData(i * 32)
	}
	d := newDeviceWith(t, files)

	d.snapshot(func(dir string, cache *Cache) {
		restored, _ := storeAndRestore(t, &memoryFile{stored: map[blocks.ID][]byte{}}, Source{Dir: dir, Device: d}, cache)
		d.checkFiles("restore", restored)
	})
	if reads := d.reads.Load(); reads == 0 || reads > 30 {
		t.Errorf("%d files took %d reads of the device", len(files), reads)
	}
}

func TestStoreBlocksReportsProgressAndErrors(t *testing.T) {
	t.Parallel()
	d := newTestDevice(t)
	w := blocks.NewWriter(&blocks.Key{}, &memoryFile{stored: map[blocks.ID][]byte{}})

	d.snapshot(func(dir string, cache *Cache) {
		ctx, meter := backupsource.WithMeter(t.Context())
		_, err := StoreBlocks(ctx, w, Source{Dir: dir, Device: d}, cache)
		if read, total := meter.Counts(); err != nil || read != 3*testFileSize || total != read {
			t.Errorf("read %d of %d bytes: %v", read, total, err)
		}

		d.readErr = errors.New("the snapshot was dropped")
		if _, err := StoreBlocks(ctx, w, Source{Dir: dir, Device: d}, NewCache(changes.Position{})); !errors.Is(err, d.readErr) {
			t.Errorf("got %v, want the error of the device", err)
		}
	})
}
