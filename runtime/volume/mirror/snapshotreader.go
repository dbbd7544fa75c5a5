package mirror

import (
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/skein-dev/skein/runtime/volume/mirror/sums"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

const (
	// restartTime is how long a primary may take to start its next epoch after a repair.
	restartTime = 30 * time.Second
	restartPoll = 50 * time.Millisecond
)

// An offsetSet may be used concurrently. Its zero value is empty.
type offsetSet struct {
	mu      sync.Mutex
	offsets map[int64]struct{}
}

func (s *offsetSet) add(off int64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.offsets == nil {
		s.offsets = map[int64]struct{}{}
	}
	s.offsets[off] = struct{}{}
}

func (s *offsetSet) sorted() []int64 {
	s.mu.Lock()
	defer s.mu.Unlock()

	return slices.Sorted(maps.Keys(s.offsets))
}

// snapshotDamage is shared by the readers of one Hold.
type snapshotDamage struct {
	// known is the image's report from before the reads. Its blocks may have been saved since.
	known *sums.Report
	met   offsetSet // returned without a repair
}

// A SnapshotReader reads one snapshot, and verifies the blocks that it still shares with the image. On
// the primary, it repairs them from a mirror. Its methods may be called concurrently.
type SnapshotReader struct {
	copy   *Copy
	image  *image
	source *undo.Reader
	shared *snapshotDamage
	met    offsetSet
}

// OpenSnapshot returns a reader for a snapshot of this copy, which may be the primary or a mirror.
func (c *Copy) OpenSnapshot(id string) (*SnapshotReader, error) {
	img, err := c.currentImage()
	if err != nil {
		return nil, err
	}
	source, err := img.data.Reader(id)
	if err != nil {
		return nil, err
	}

	shared := &snapshotDamage{known: &sums.Report{}}
	if ofHold, ok := img.backups.damage.Load(id); ok {
		shared = ofHold.(*snapshotDamage)
	}
	return &SnapshotReader{copy: c, image: img, source: source, shared: shared}, nil
}

// DamagedIn is like SnapshotReader.Damaged for all readers and clones of a Hold, until it is released.
func (c *Copy) DamagedIn(hold string) []int64 {
	img, err := c.currentImage()
	if err != nil {
		return nil
	}

	shared, ok := img.backups.damage.Load(hold)
	if !ok {
		return nil
	}
	return shared.(*snapshotDamage).met.sorted()
}

// Size returns the size that the device had when the snapshot was taken.
func (r *SnapshotReader) Size() int64 { return r.source.Size() }

// Damaged returns the offsets of the blocks that ReadAt has returned although they are damaged, in
// order. Each has mirrorstate.SumSize bytes.
func (r *SnapshotReader) Damaged() []int64 { return r.met.sorted() }

// ReadAt implements io.ReaderAt. A damaged block without a good copy does not fail it, because ext4
// would hide or spread that error; see Damaged.
func (r *SnapshotReader) ReadAt(p []byte, off int64) (int, error) {
	if off < 0 || off >= r.Size() || len(p) == 0 {
		return r.source.ReadAt(p, off)
	}

	end := off + min(int64(len(p)), r.Size()-off)
	start := sumStart(off)
	stop := min(sumEnd(end), r.Size())

	buf := p[:end-off]
	aligned := start == off && stop == end
	if !aligned {
		buf = make([]byte, stop-start)
	}
	if err := r.read(buf, start); err != nil {
		return 0, err
	}
	if err := r.verify(buf, start); err != nil {
		return 0, err
	}
	if !aligned {
		copy(p, buf[off-start:end-start])
	}

	n := int(end - off)
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// read reads whole blocks. If the disk cannot read some, it tries to repair them first.
func (r *SnapshotReader) read(p []byte, off int64) error {
	_, err := r.source.ReadAt(p, off)
	if !errors.Is(err, syscall.EIO) || errors.Is(err, undo.ErrDamaged) {
		return err
	}

	var offsets []int64
	for block := blockStart(off); block < blockStart(off+int64(len(p))+blockSize-1); block += sums.BlockSize {
		offsets = append(offsets, block)
	}
	if err := r.repair(offsets, nil); err != nil {
		return err
	}

	_, err = r.source.ReadAt(p, off)
	return err
}

// repair has the image report those of some blocks that are damaged, and repair them if it can.
func (r *SnapshotReader) repair(offsets []int64, found func(off int64, content []byte)) error {
	known := r.image.damage.Load()
	blocks, err := r.image.lockAndConfirm(offsets)
	if err != nil {
		return err
	}

	p := r.awaitPrimary(known.RepairedAt)
	if p == nil {
		return nil
	}

	damaged := onlyDamaged(blocks)
	isNew := func(b sums.Block) bool { return !known.Lists(b.Offset) }
	if slices.ContainsFunc(damaged, isNew) {
		if err := r.image.requestScrub(); err != nil {
			return err
		}
	}
	return p.repair(damaged, found)
}

// awaitPrimary returns the role that can repair the image, or nil. The previous repair may have ended the
// epoch, so it waits for the next one until restartTime after that repair.
func (r *SnapshotReader) awaitPrimary(repairedAt time.Time) *primary {
	for {
		r.copy.mu.Lock()
		p := r.copy.primary
		r.copy.mu.Unlock()
		if p != nil && p.image != r.image {
			return nil
		}

		meta := r.image.meta.Load()
		isRestarting := meta.Record.Primary == meta.Image && (p == nil || !p.isReady())
		if !isRestarting || time.Since(repairedAt).Abs() >= restartTime {
			return p
		}
		time.Sleep(restartPoll)
	}
}

// verify checks the blocks that have just been read from an offset on, and corrects them if it can.
func (r *SnapshotReader) verify(p []byte, off int64) error {
	blockAt := func(at int64) []byte { return p[at-off:][:sums.BlockSize] }

	// The sums come first. A block is saved before it gets another, so that of an unsaved one is valid.
	stored := r.image.sums.Range(off, len(p)/sums.BlockSize)
	saved, err := r.source.Saved(off, int64(len(p)))
	if err != nil {
		return err
	}

	suspects := map[int64]sums.Sum{}
	for i, want := range stored {
		at := off + int64(i)*sums.BlockSize
		if saved[at/undo.BlockSize] {
			r.checkSaved(blockAt(at), at)
		} else if want != sums.Unknown && sums.Of(blockAt(at)) != want {
			suspects[at] = want
		}
	}
	if len(suspects) == 0 {
		return nil
	}

	// A block may have been overwritten meanwhile, and its repair then has the newer content.
	accept := func(at int64, content []byte) {
		if sums.Of(content) == suspects[at] {
			copy(blockAt(at), content)
			delete(suspects, at)
		}
	}
	if err := r.repair(slices.Collect(maps.Keys(suspects)), accept); err != nil {
		return err
	}

	// Another reader may have repaired the others, or only the cache was wrong.
	for at, want := range suspects {
		if _, err := r.source.ReadAt(blockAt(at), at); err != nil {
			return err
		}
		if sums.Of(blockAt(at)) != want {
			r.noteDamaged(at)
		}
	}
	return nil
}

// checkSaved recognizes known damage in a block that has moved to an undo file.
func (r *SnapshotReader) checkSaved(content []byte, off int64) {
	for _, b := range r.shared.known.In(off, off+1) {
		if sums.Of(content) == b.Found {
			r.noteDamaged(off)
		}
	}
}

func (r *SnapshotReader) noteDamaged(off int64) {
	r.met.add(off)
	r.shared.met.add(off)
}
