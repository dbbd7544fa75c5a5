//go:build kernel

package archive

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/disk/disktest"
	"github.com/skein-dev/skein/runtime/volume/ext4"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
	"github.com/skein-dev/skein/runtime/volume/mirror/changes"
)

// A liveVolume is a mounted file system with the format of a mirrored volume. Its log has only the
// blocks that differ between two snapshots, which is the least that a real one may have.
type liveVolume struct {
	t     *testing.T
	image string
	mount string
	dir   string // the data directory

	log   *changes.Log
	last  []byte // the image at the last snapshot
	cache []byte // of the last backup
}

func newLiveVolume(t *testing.T) *liveVolume {
	base := t.TempDir()
	v := &liveVolume{t: t, image: filepath.Join(base, "image"), mount: filepath.Join(base, "mount"), log: changes.NewLog()}
	v.dir = filepath.Join(v.mount, dataDir)
	v.last = make([]byte, 16<<20)
	noError(t, os.WriteFile(v.image, v.last, 0o600))

	loop, err := blockdev.Attach(v.image)
	noError(t, err)
	defer loop.Close()
	noError(t, loop.Format(t.Context()))
	noError(t, loop.Mount(t.Context(), v.mount))
	t.Cleanup(func() { noError(t, disktest.Unmount(v.mount)) })

	noError(t, os.Mkdir(v.dir, 0o755))
	return v
}

// revert returns the volume to an earlier image.
func (v *liveVolume) revert(image []byte) {
	noError(v.t, disktest.Unmount(v.mount))
	noError(v.t, os.Remove(v.image), os.WriteFile(v.image, image, 0o600))

	loop, err := blockdev.Attach(v.image)
	noError(v.t, err)
	defer loop.Close()
	noError(v.t, loop.Mount(v.t.Context(), v.mount))
}

// snapshot calls use with a copy of the mounted image, whose newest metadata is only in the journal,
// and with a Cache that continues the previous one.
func (v *liveVolume) snapshot(use func(Source, *Cache)) {
	noError(v.t, blockdev.Mount(v.mount).Sync())
	content, err := os.ReadFile(v.image)
	noError(v.t, err)
	for off := 0; off < len(content); off += ext4.BlockSize {
		if !bytes.Equal(content[off:][:ext4.BlockSize], v.last[off:][:ext4.BlockSize]) {
			v.log.Record(int64(off), ext4.BlockSize)
		}
	}
	v.last = content

	path := v.image + ".snapshot"
	noError(v.t, os.WriteFile(path, content, 0o600))
	defer os.Remove(path)
	loop, err := blockdev.Attach(path)
	noError(v.t, err)
	defer loop.Close()
	root, err := loop.MountReadOnly()
	noError(v.t, err)
	defer root.Close()

	device, err := os.Open(path)
	noError(v.t, err)
	defer device.Close()
	_, err = ext4.Open(device)
	noError(v.t, err)

	cache := NewCache(v.log.Mark())
	if v.cache != nil {
		previous, err := ParseCache(v.cache)
		noError(v.t, err)
		cache.Continue(previous, v.log.Between(previous.Position(), cache.Position()))
	}
	use(Source{Dir: disk.PathAt(int(root.Fd()), dataDir), Device: device}, cache)

	var stored bytes.Buffer
	noError(v.t, cache.Write(&stored))
	v.cache = stored.Bytes()
}

// A strictFile is a memoryFile that counts the blocks that it is offered, and refuses to append one that
// it lacks.
type strictFile struct {
	memoryFile
	offered int
}

func newStrictFile() *strictFile {
	return &strictFile{memoryFile: memoryFile{stored: map[blocks.ID][]byte{}}}
}

func (f *strictFile) Has(id blocks.ID) bool {
	f.offered++
	return f.memoryFile.Has(id)
}

func (f *strictFile) Ask(ids []blocks.ID) (stored []bool, err error) {
	for _, id := range ids {
		stored = append(stored, f.memoryFile.Has(id))
	}
	return stored, nil
}

func (f *strictFile) Append(id blocks.ID, size int) error {
	if len(f.stored[id]) != size {
		return fmt.Errorf("block %s of %d bytes is not stored", id, size)
	}
	return f.memoryFile.Append(id, size)
}

// backUp sets f.data, and returns the number of bytes that it has read from files.
func (f *strictFile) backUp(t *testing.T, src Source, cache *Cache) int64 {
	t.Helper()
	f.data = nil
	f.offered = 0

	w := blocks.NewWriter(&blocks.Key{}, f)
	stored, err := StoreBlocks(t.Context(), w, src, cache)
	noError(t, err)
	_, err = stored.Write(t.Context(), w, About{})
	noError(t, err)
	return stored.Read
}

// A mutator makes random changes to a tree.
type mutator struct {
	*rand.Rand
	t   *testing.T
	dir string
}

func (m mutator) data(n int) []byte {
	data := make([]byte, n)
	for i := range data {
		data[i] = byte(m.Uint32())
	}
	return data
}

func (m mutator) size() int { return m.IntN([]int{1, 5000, 40 << 10, 150 << 10}[m.IntN(4)]) }

// pick returns a random file of a type, or "".
func (m mutator) pick(kind fs.FileMode) string {
	var paths []string
	noError(m.t, filepath.WalkDir(m.dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type() == kind {
			paths = append(paths, path)
		}
		return err
	}))
	if len(paths) == 0 {
		return ""
	}
	return paths[m.IntN(len(paths))]
}

func (m mutator) newPath() string {
	return filepath.Join(m.pick(fs.ModeDir), fmt.Sprintf("%08x", m.Uint32()))
}

// edit changes a file, and restores its modification time.
func (m mutator) edit(path string, change func(fd int, size int64) error) error {
	fd, err := unix.Open(path, unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)

	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	if err := change(fd, st.Size); err != nil {
		return err
	}
	return unix.UtimesNano(path, []unix.Timespec{st.Atim, st.Mtim})
}

func (m mutator) writeAt(fd, n int, off int64) error {
	_, err := unix.Pwrite(fd, m.data(n), off)
	return err
}

// contentChanges returns the ways to change an open file of a size.
func (m mutator) contentChanges() []func(fd int, size int64) error {
	within := func(size int64) int64 { return m.Int64N(max(size, 1)) }
	return []func(fd int, size int64) error{
		func(fd int, size int64) error { return m.writeAt(fd, 1, within(size)) },
		func(fd int, size int64) error { return m.writeAt(fd, m.size(), size) },
		func(fd int, _ int64) error { return unix.Ftruncate(fd, int64(m.size())) },
		func(fd int, size int64) error { // the same size, in other blocks
			return errors.Join(unix.Ftruncate(fd, 0), m.writeAt(fd, int(size), 0))
		},
		func(fd int, size int64) error {
			return unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, within(size), 20<<10)
		},
		func(fd int, size int64) error { // changes no block of data
			return unix.Fallocate(fd, unix.FALLOC_FL_ZERO_RANGE|unix.FALLOC_FL_KEEP_SIZE, within(size)&^4095, 8<<10)
		},
		func(fd int, size int64) error { return unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, size, 20<<10) },
		func(fd int, size int64) (err error) { // more extents than fit in an inode
			for i := range int64(6) {
				err = errors.Join(err, m.writeAt(fd, 10, size+i*(8<<10)))
			}
			return err
		},
	}
}

// metadataChanges returns the other ways to change a regular file.
func (m mutator) metadataChanges(path string) []func() error {
	attribute := []string{"user.a", "user.b", "trusted.c"}[m.IntN(3)]
	return []func() error{
		func() error { return os.Remove(path) },
		func() error { return os.Rename(path, m.newPath()) },
		func() error { return os.Rename(path, m.pick(0)) },
		func() error {
			return unix.Renameat2(unix.AT_FDCWD, path, unix.AT_FDCWD, m.pick(0), unix.RENAME_EXCHANGE)
		},
		func() error { return os.Link(path, m.newPath()) },
		func() error { return unix.Chmod(path, m.Uint32N(0o10000)) },
		func() error { return os.Chown(path, m.IntN(200_000), -1) },
		func() error { return os.Chown(path, -1, m.IntN(200_000)) },
		func() error {
			at := time.Unix(m.Int64N(1<<33)-1<<30, m.Int64N(1e9))
			return os.Chtimes(path, at, at)
		},
		func() error { return unix.Setxattr(path, attribute, m.data(8), 0) },
		func() error { return unix.Setxattr(path, attribute, m.data(500), 0) },
		func() error {
			return errors.Join(unix.Setxattr(path, attribute, nil, 0), unix.Removexattr(path, attribute))
		},
	}
}

func (m mutator) mutate() error {
	path := m.pick(0)
	switch n := m.IntN(20); {
	case path == "" || n < 4:
		return os.WriteFile(m.newPath(), m.data(m.size()), 0o644)
	case n == 4:
		return errors.Join(os.Mkdir(m.newPath(), 0o755), os.Symlink("target", m.newPath()))
	case n == 5:
		if dir := m.pick(fs.ModeDir); dir != m.dir {
			return os.Rename(dir, dir+"x")
		}
		return nil
	case n < 12:
		all := m.contentChanges()
		return m.edit(path, all[m.IntN(len(all))])
	default:
		all := m.metadataChanges(path)
		return all[m.IntN(len(all))]()
	}
}

// The full backup uses no Cache and no device, so it has everything from the kernel.
func TestIncrementalBackupEqualsFullBackup(t *testing.T) {
	t.Parallel()
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			v := newLiveVolume(t)
			m := mutator{Rand: rand.New(rand.NewPCG(seed, 0)), t: t, dir: v.dir}
			incremental := newStrictFile()
			var earlier []byte
			var read, readInFull int64

			for round := range 16 {
				for range 20 {
					noError(t, m.mutate())
				}
				switch round {
				case 3:
					earlier = v.last
				case 6:
					v.revert(earlier)
				case 9: // as after a failover or a crash
					v.log = changes.NewLog()
				case 11, 13: // as after the loss of a pack
					ids := slices.SortedFunc(maps.Keys(incremental.stored), func(a, b blocks.ID) int { return bytes.Compare(a[:], b[:]) })
					for _, id := range ids[:len(ids)/(round-9)] {
						delete(incremental.stored, id)
					}
				}

				v.snapshot(func(src Source, cache *Cache) {
					full := newStrictFile()
					readInFull += full.backUp(t, Source{Dir: src.Dir}, NewCache(changes.Position{}))
					read += incremental.backUp(t, src, cache)
					if !bytes.Equal(incremental.data, full.data) {
						t.Fatalf("round %d: the archives differ", round)
					}
				})
			}

			restored := t.TempDir()
			_, err := Unpack(t.Context(), restored, 1<<30, bytes.NewReader(compressed(t, incremental.data)))
			noError(t, err)
			if diff := cmp.Diff(describeTree(t, v.dir), describeTree(t, restored)); diff != "" {
				t.Errorf("restored tree (-want +got):\n%s", diff)
			}
			if read > readInFull*3/4 {
				t.Errorf("the incremental backups have read %d of %d bytes", read, readInFull)
			}
		})
	}
}

func TestUnchangedFilesAreNotEncodedAgain(t *testing.T) {
	t.Parallel()
	const files = 500
	v := newLiveVolume(t)
	sub := filepath.Join(v.dir, "a")
	noError(t, os.Mkdir(sub, 0o755))
	for i := range files {
		noError(t, os.WriteFile(filepath.Join(sub, fmt.Sprint(i)), randomData(100), 0o600))
	}
	file := newStrictFile()
	v.snapshot(func(src Source, cache *Cache) { file.backUp(t, src, cache) })

	for _, step := range []struct {
		name    string
		change  func() error
		headers int // that are encoded
	}{
		{"no change", func() error { return nil }, 0},
		{"renamed directory", func() error { return os.Rename(sub, sub+"b") }, files},
		{"no further change", func() error { return nil }, 0},
	} {
		noError(t, step.change())
		v.snapshot(func(src Source, cache *Cache) {
			const otherBlocks = 30 // at most, for the directories and the lists
			read := file.backUp(t, src, cache)
			if read != 0 || file.offered < step.headers || file.offered > step.headers+otherBlocks {
				t.Errorf("%s: read %d bytes and encoded %d blocks, want only %d headers", step.name, read, file.offered, step.headers)
			}
		})
	}
}

// A file changes sides when it gets or loses an attribute, and 0.6.0 has always asked the kernel.
func TestKernelAndInodeShareTheCache(t *testing.T) {
	t.Parallel()
	v := newLiveVolume(t)
	m := mutator{Rand: rand.New(rand.NewPCG(1, 1)), t: t, dir: v.dir}
	for range 200 {
		noError(t, m.mutate())
	}

	file := newStrictFile()
	v.snapshot(func(src Source, cache *Cache) { file.backUp(t, Source{Dir: src.Dir}, cache) })
	v.snapshot(func(src Source, cache *Cache) {
		if read := file.backUp(t, src, cache); read != 0 {
			t.Errorf("read %d bytes of unchanged files", read)
		}
	})
}
