package undo_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/mirrortest"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

const (
	block     = undo.BlockSize
	imageFile = "image"
)

type fataler interface {
	Helper()
	Fatalf(format string, args ...any)
}

// A volume is a Store on a disk in memory, with a plain copy of what it must contain.
type volume struct {
	t     fataler
	disk  *mirrortest.Disk
	dir   mirror.Dir // used if disk is nil
	image mirror.File
	store *undo.Store

	content   []byte
	snapshots map[string][]byte // by ID, including those that were lost
	pinned    string
	lost      []string
	syncs     int // of undo files
}

func newVolume(t fataler, size int) *volume {
	v := &volume{t: t, disk: mirrortest.NewDisk(1), snapshots: map[string][]byte{}}
	v.open()
	v.grow(size)
	return v
}

func (v *volume) must(errs ...error) {
	v.t.Helper()
	if err := errors.Join(errs...); err != nil {
		v.t.Fatalf("%v", err)
	}
}

// A countingDisk counts the syncs of the files that it opens.
type countingDisk struct {
	mirror.Disk

	syncs *int
}

func (d countingDisk) Open(name string) (undo.File, error) {
	f, err := d.Disk.Open(name)
	return countingFile{f, d.syncs}, err
}

type countingFile struct {
	mirror.File

	syncs *int
}

func (f countingFile) Sync() error {
	*f.syncs++
	return f.File.Sync()
}

func (v *volume) open() {
	var disk mirror.Disk = v.dir
	if v.disk != nil {
		disk = v.disk.Mount()
	}

	var err error
	v.image, err = disk.Open(imageFile)
	v.must(err)

	v.store, err = undo.Open(undo.Config{
		Disk:   countingDisk{disk, &v.syncs},
		Image:  v.image,
		Pinned: func(id string) bool { return id == v.pinned },
		Lost:   func(id string, _ error) { v.lost = append(v.lost, id) },
		Failed: func(error) {},
	})
	v.must(err)
}

// restart stops the process or the disk. The image may then lack the writes that were not synced.
func (v *volume) restart(stop func()) {
	stop()
	v.open()

	_, err := v.store.ReadAt(v.content, 0)
	v.must(err)
}

func (v *volume) grow(by int) {
	v.content = append(v.content, make([]byte, by)...)
	v.must(v.image.Reserve(int64(len(v.content))), v.store.Sync())
}

func (v *volume) write(value byte, off, n int) {
	v.t.Helper()
	data := bytes.Repeat([]byte{value}, n)
	copy(v.content[off:], data)

	_, err := v.store.WriteAt(data, int64(off))
	v.must(err)
}

func (v *volume) zero(off, n int) {
	clear(v.content[off : off+n])
	v.must(v.store.Zero(int64(off), int64(n)))
}

func (v *volume) take(id string) {
	v.snapshots[id] = bytes.Clone(v.content)
	v.must(v.store.Take(undo.Info{ID: id, Size: int64(len(v.content))}))
}

func (v *volume) mergeAll() {
	for {
		worked, err := v.store.Merge()
		v.must(err)
		if !worked {
			return
		}
	}
}

func (v *volume) ids() []string {
	var ids []string
	for _, info := range v.store.List() {
		ids = append(ids, info.ID)
	}
	return ids
}

func (v *volume) undoFiles() []string {
	isOther := func(name string) bool { return !strings.HasPrefix(name, undo.FilePrefix) }
	return slices.DeleteFunc(v.disk.Names(), isOther)
}

// check returns the error of reading a snapshot. It ends the test if the content is wrong.
func (v *volume) check(id string) error {
	v.t.Helper()
	reader, err := v.store.Reader(id)
	if err != nil {
		return err
	}

	got, err := io.ReadAll(io.NewSectionReader(reader, 0, reader.Size()))
	want := v.snapshots[id]
	if !bytes.HasPrefix(want, got) || err == nil && len(got) != len(want) {
		v.t.Fatalf("snapshot %s has the wrong content (%d bytes, %v)", id, len(got), err)
	}
	return err
}

// A buffer is a device in memory.
type buffer []byte

func (b buffer) WriteAt(p []byte, off int64) (int, error) { return copy(b[off:], p), nil }

// checkCopy checks that a snapshot can be copied, and that its changed blocks are a way back.
func (v *volume) checkCopy(id string) {
	want := v.snapshots[id]
	reader, err := v.store.Reader(id)
	v.must(err)

	copied := make(buffer, len(want))
	v.must(reader.CopyTo(copied, reader, func() error { return nil }))
	if !bytes.Equal(copied, want) {
		v.t.Fatalf("the copy of snapshot %s differs", id)
	}

	changed, err := reader.Changed()
	v.must(err)
	reverted := bytes.Clone(v.content[:len(want)])
	for off := range changed {
		copy(reverted[off:], want[off:min(off+block, reader.Size())])
	}
	if !bytes.Equal(reverted, want) {
		v.t.Fatalf("snapshot %s omits a block that has changed", id)
	}
}

func TestSnapshotsKeepTheirContent(t *testing.T) {
	t.Parallel()
	testtier.Check(t, func(t *rapid.T) {
		v := newVolume(t, 9*block+100)
		var listed []string

		anyRange := func(t *rapid.T) (off, n int) {
			off = rapid.IntRange(0, len(v.content)-1).Draw(t, "off")
			return off, rapid.IntRange(1, min(3*block, len(v.content)-off)).Draw(t, "n")
		}
		anySnapshot := func(t *rapid.T) string {
			if len(listed) == 0 {
				t.Skip("no snapshots")
			}
			return rapid.SampledFrom(listed).Draw(t, "id")
		}
		write := func(t *rapid.T) {
			off, n := anyRange(t)
			v.write(rapid.Byte().Draw(t, "value"), off, n)
		}

		t.Repeat(map[string]func(*rapid.T){
			"write":       write,
			"write again": write,
			"zero":        func(t *rapid.T) { v.zero(anyRange(t)) },
			"grow":        func(t *rapid.T) { v.grow(rapid.IntRange(1, block).Draw(t, "by")) },
			"sync":        func(*rapid.T) { v.must(v.store.Sync()) },
			"crash":       func(*rapid.T) { v.restart(v.disk.Crash) },
			"power off":   func(*rapid.T) { v.restart(v.disk.PowerOff) },
			"copy":        func(t *rapid.T) { v.checkCopy(anySnapshot(t)) },
			"take": func(*rapid.T) {
				id := fmt.Sprint(len(v.snapshots))
				v.take(id)
				listed = append(listed, id)
			},
			"delete": func(t *rapid.T) {
				id := anySnapshot(t)
				v.must(v.store.Delete(id))
				listed = slices.DeleteFunc(listed, func(other string) bool { return other == id })
			},
			"merge": func(*rapid.T) {
				_, err := v.store.Merge()
				v.must(err)
			},
			"read": func(t *rapid.T) {
				off, n := anyRange(t)
				got := make([]byte, n)
				_, err := v.store.ReadAt(got, int64(off))
				if err != nil || !bytes.Equal(got, v.content[off:off+n]) {
					t.Fatalf("the image has the wrong content (%v)", err)
				}
			},
		})

		v.mergeAll()
		if !slices.Equal(v.ids(), listed) || len(v.undoFiles()) != len(listed) {
			t.Fatalf("the snapshots %v have the files %v, want one each for %v", v.ids(), v.undoFiles(), listed)
		}
		for _, id := range listed {
			v.must(v.check(id))
		}
	})
}

func TestManyBlocksSurviveMergeAndRestart(t *testing.T) {
	t.Parallel()
	const blocks = 700 // several groups of records, and several steps of a merge
	v := newVolume(t, blocks*block)
	for i := 0; i+2 <= blocks; i += 3 {
		v.write(byte(i), i*block, 2*block)
	}

	v.take("a")
	v.write(1, 0, 100*block)
	v.take("b")
	v.write(2, 0, blocks*block)
	v.must(v.store.Delete("b"))
	v.mergeAll()
	v.restart(v.disk.PowerOff)

	v.must(v.check("a"))
}

func TestWritesShareSyncs(t *testing.T) {
	t.Parallel()
	const blocks = 1024

	t.Run("scattered", func(t *testing.T) {
		t.Parallel()
		v := newVolume(t, blocks*block)
		v.take("a")
		v.syncs = 0

		for i := range 100 {
			v.write(1, i*7*block, 8<<10)
		}
		v.must(v.store.Sync())

		if v.syncs != 1 {
			t.Errorf("100 writes and one sync took %d syncs of the undo file", v.syncs)
		}
	})

	t.Run("log", func(t *testing.T) {
		t.Parallel()
		v := newVolume(t, blocks*block)
		v.take("a")
		v.syncs = 0

		for i := range blocks {
			v.write(1, i*block, block)
			v.must(v.store.Sync())
		}

		if v.syncs > blocks/32 {
			t.Errorf("%d sequential commits took %d syncs of the undo file", blocks, v.syncs)
		}
	})
}

func TestHolesTakeNextToNoSpace(t *testing.T) {
	t.Parallel()
	const size = 1024 * block
	v := newVolume(t, size)
	v.take("a")

	v.write(1, 0, size)

	if used := v.store.List()[0].Bytes; used > size/256 {
		t.Errorf("the snapshot of %d bytes of holes takes %d bytes", size, used)
	}
}

func TestPinnedSnapshotRefusesWriteOnFullDisk(t *testing.T) {
	t.Parallel()
	v := newVolume(t, 4*block)
	v.write(1, 0, block)
	v.take("old")
	v.take("pinned")
	v.pinned = "pinned"

	v.disk.SetFull(true)
	if _, err := v.store.WriteAt([]byte{2}, 0); !errors.Is(err, undo.ErrNoRoom) {
		t.Errorf("the write returned %v", err)
	}
	if !slices.Equal(v.lost, []string{"old"}) {
		t.Errorf("lost %v, want only the older snapshot", v.lost)
	}

	v.disk.SetFull(false)
	v.write(2, 0, block)
	v.must(v.check("pinned"))
}

func TestFullDiskDropsOnlyOldestSnapshot(t *testing.T) {
	t.Parallel()
	v := newVolume(t, 8*block)
	v.write(1, 0, 8*block)
	v.take("old")
	v.write(2, 0, 8*block)
	v.take("new")

	v.disk.SetFree(0)
	v.write(3, 0, 2*block)

	if !slices.Equal(v.lost, []string{"old"}) {
		t.Errorf("lost %v, want only the older snapshot", v.lost)
	}
	v.must(v.check("new"))
}

func TestDropThroughStopsAtPinnedSnapshot(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		last   string
		pinned string
		lost   []string
	}{
		"the oldest":             {last: "a", pinned: "b", lost: []string{"a"}},
		"two":                    {last: "b", lost: []string{"a", "b"}},
		"an unknown one":         {last: "x"},
		"an older one is pinned": {last: "b", pinned: "a"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := newVolume(t, 8*block)
			v.write(1, 0, 8*block)
			for i, id := range []string{"a", "b", "c"} {
				v.take(id)
				v.write(byte(2+i), 0, 8*block)
			}
			v.pinned = tc.pinned

			err := v.store.DropThrough(tc.last)
			if (err == nil) != (len(tc.lost) > 0) || !slices.Equal(v.lost, tc.lost) {
				t.Errorf("DropThrough = %v and lost %v, want %v", err, v.lost, tc.lost)
			}
			v.must(v.check("c"))
		})
	}
}

func TestMergeDoesNotFillDisk(t *testing.T) {
	t.Parallel()
	v := newVolume(t, 32*block)
	v.write(1, 0, 32*block)
	v.take("a")
	v.take("b")
	v.write(2, 0, 8*block)
	v.must(v.store.Delete("b"))

	v.disk.SetFree(4 * block)
	if _, err := v.store.Merge(); !errors.Is(err, undo.ErrNoRoom) {
		t.Errorf("Merge returned %v", err)
	}
	v.write(3, 30*block, block)

	v.must(v.check("a"))
}

func TestSnapshotInDirectory(t *testing.T) {
	t.Parallel()
	v := &volume{t: t, dir: mirror.Dir(t.TempDir()), snapshots: map[string][]byte{}}
	v.open()
	v.grow(300 * block)
	closeFiles := func() {
		v.store.Close()
		v.must(v.image.Close())
	}
	defer closeFiles()

	v.write(1, 0, 200*block)
	v.take("a")
	v.zero(100, 50*block)
	v.take("b")
	v.write(2, 100*block, 200*block)
	v.must(v.store.Delete("b"))
	v.mergeAll()
	v.restart(closeFiles)

	v.must(v.check("a"))
	v.checkCopy("a")
}

// threeSnapshots returns a volume with the snapshots a, b and c, and the undo file of b.
func threeSnapshots(t fataler) (v *volume, middleFile string) {
	v = newVolume(t, 6*block)
	v.write(1, 0, 4*block)
	v.take("a")
	v.write(2, 0, block)

	older := v.undoFiles()
	v.take("b")
	middleFile = slices.DeleteFunc(v.undoFiles(), func(name string) bool { return name == older[0] })[0]
	v.write(3, block, 2*block)
	v.write(3, 5*block, block)

	v.take("c")
	v.write(4, 0, 6*block)
	v.must(v.store.Sync())
	return v, middleFile
}

func TestDamageDropsSnapshotAndOlderOnes(t *testing.T) {
	t.Parallel()
	const sector = mirrortest.SectorSize
	damages := map[string]func(d *mirrortest.Disk, name string){
		"missing":     func(d *mirrortest.Disk, name string) { d.Remove(name) },
		"empty":       func(d *mirrortest.Disk, name string) { d.Truncate(name, 0) },
		"only header": func(d *mirrortest.Disk, name string) { d.Truncate(name, sector) },
		"last block":  func(d *mirrortest.Disk, name string) { d.Truncate(name, d.Size(name)-sector) },
		"last record": func(d *mirrortest.Disk, name string) { d.Corrupt(name, make([]byte, 32), sector+64) },
		"content":     func(d *mirrortest.Disk, name string) { d.Corrupt(name, []byte{9}, 2*sector) },
	}

	for name, damage := range damages {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v, file := threeSnapshots(t)

			damage(v.disk, file)
			v.restart(v.disk.Crash)

			if v.check("a") == nil || !slices.Equal(v.lost, []string{"a", "b"}) {
				t.Errorf("lost %v, want a and b", v.lost)
			}
			v.must(v.check("c"))
			if files := v.undoFiles(); len(files) != 1 {
				t.Errorf("the disk still has %v", files)
			}
		})
	}
}

func TestTruncatedImageDropsSnapshots(t *testing.T) {
	t.Parallel()
	v, _ := threeSnapshots(t)

	v.disk.Crash()
	v.disk.Truncate(imageFile, block)
	v.open()

	if len(v.lost) != 3 {
		t.Errorf("lost %v, want all snapshots", v.lost)
	}
}

// FuzzDamagedFile checks that a snapshot has its content or fails, whatever happens to an undo file.
func FuzzDamagedFile(f *testing.F) {
	f.Add(uint16(0), []byte("skeundo1"), uint8(255))
	f.Add(uint16(8), make([]byte, 8), uint8(255))
	f.Add(uint16(4096), make([]byte, 64), uint8(255))
	f.Add(uint16(9000), []byte{7}, uint8(6))

	f.Fuzz(func(t *testing.T, off uint16, data []byte, sectors uint8) {
		v, file := threeSnapshots(t)

		v.disk.Corrupt(file, data, int64(off))
		if size := int64(sectors) * mirrortest.SectorSize; size < v.disk.Size(file) {
			v.disk.Truncate(file, size)
		}
		v.restart(v.disk.Crash)

		for _, id := range []string{"a", "b"} {
			if err := v.check(id); err != nil && !slices.Contains(v.lost, id) {
				t.Errorf("snapshot %s returned %v, but was not reported as lost", id, err)
			}
		}
		v.must(v.check("c"))
	})
}

func TestChangedCountsEachWrittenBlockOnce(t *testing.T) {
	t.Parallel()
	v := newVolume(t, 9*block)
	expect := func(when string, want ...int64) {
		t.Helper()
		var got []int64
		for _, info := range v.store.List() {
			got = append(got, info.Changed/block)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s, the snapshots count %v changed blocks, want %v", when, got, want)
		}
	}

	v.take("a")
	v.write(1, 0, block)
	v.write(1, 2*block, block)
	v.take("b")
	v.write(2, 2*block, block)
	v.write(2, 4*block, block)
	expect("after writes to empty blocks", 3, 2)

	v.must(v.store.Sync())
	v.restart(v.store.Close)
	expect("after a restart", 3, 2)

	v.must(v.store.Delete("b"))
	v.write(3, 4*block, block)
	v.mergeAll()
	v.write(3, 6*block, block)
	expect("after a merge", 4)
}
