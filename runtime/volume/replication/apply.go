package replication

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/disk"
)

// finish applies a committed update, if there is one, and returns the state of the last complete
// replica, or the zero value if there is none. It resumes from wherever an earlier call was
// interrupted.
func (s *Store) finish(ctx context.Context, id string) (Replica, error) {
	return s.finishWithBase(ctx, id, nil)
}

// finishWithBase is like finish, but takes the index of the replica's current data. base may be
// nil.
func (s *Store) finishWithBase(ctx context.Context, id string, base *index) (Replica, error) {
	if err := s.resolve(id); err != nil {
		return Replica{}, err
	}
	last, err := s.state(id)
	if errors.Is(err, ErrNoReplica) {
		return Replica{}, nil
	}
	if err != nil {
		return last, err
	}
	if last.Number == 0 {
		return last, ignoreMissing(os.Remove(s.replicaPath(id, redoFile))) // the replica that the redo file was based on is lost
	}
	redo, err := os.Open(s.replicaPath(id, redoFile))
	if errors.Is(err, fs.ErrNotExist) {
		return last, nil
	}
	if err != nil {
		return last, err
	}
	defer redo.Close()
	end, err := readTrailer(redo)
	if err != nil {
		return last, fmt.Errorf("read %s: %w", redo.Name(), err)
	}
	if base == nil {
		base, err = load(s.replicaPath(id, indexFile))
	}
	if err == nil && (base == nil || base.digest() != end.Base && base.digest() != end.Index) {
		base, err = (&scan{}).run(ctx, s.replicaPath(id, dataDir)) // the index is corrupt
	}
	if err != nil {
		return last, err
	}
	next := end.Replica
	next.ID = id
	next.Number = last.Number + 1
	switch {
	case base.digest() == end.Index: // interrupted during the last step
		if last.Index != end.Index {
			err = s.record(&next, base)
		} else {
			next = last
		}
	case base.digest() == end.Base:
		next, err = s.redo(ctx, base, redo, next)
	default:
		next, err = s.restart(last)
	}
	if err != nil {
		return last, fmt.Errorf("apply the last update to the replica of volume %s: %w", id, s.explain(err))
	}
	s.step("remove the redo")
	if err := os.Remove(redo.Name()); err != nil {
		return last, err
	}
	return next, atomicfile.SyncDir(s.replicaPath(id))
}

// restart marks a replica as incomplete, because its files are a mix of two points in time and it
// is unknown which file is from which. The next transfer reuses the files.
func (s *Store) restart(last Replica) (Replica, error) {
	next := Replica{ID: last.ID, Generation: last.Generation}
	return next, errors.Join(writeState(s.replicaPath(last.ID, replicaFile), next), ignoreMissing(os.Remove(s.replicaPath(last.ID, indexFile))))
}

// eachFrame calls use with the kind and body of each frame in a redo file, including the final one.
func eachFrame(redo io.ReaderAt, use func(kind byte, body *io.SectionReader) error) error {
	for offset := int64(0); ; {
		var head [5]byte
		if _, err := redo.ReadAt(head[:], offset); err != nil {
			return err
		}
		size := int64(head[1])<<24 | int64(head[2])<<16 | int64(head[3])<<8 | int64(head[4])
		if err := use(head[0], io.NewSectionReader(redo, offset+5, size)); err != nil || head[0] == frameEnd {
			return err
		}
		offset += 5 + size
	}
}

// readTrailer reads the final frame of a redo file.
func readTrailer(redo io.ReaderAt) (end trailer, err error) {
	err = eachFrame(redo, func(kind byte, body *io.SectionReader) error {
		if kind != frameEnd {
			return nil
		}
		return json.NewDecoder(body).Decode(&end)
	})
	return end, err
}

// survivingFiles returns a function that reports whether a path will be a regular file after redo
// has been applied to base. Additional hard links to a file do not count.
func survivingFiles(base *index, redo io.ReaderAt) (func(p string) bool, error) {
	b := newBuild(base, nil)
	err := eachFrame(redo, func(kind byte, body *io.SectionReader) error {
		if kind != frameChanges {
			return nil
		}
		compressed, err := io.ReadAll(body)
		if err != nil {
			return err
		}
		return b.applyFrame(kind, compressed)
	})
	return func(p string) bool {
		if e := b.set[p]; e != nil {
			return e.regular()
		}
		return !b.deleted[p] && base.get(p).regular()
	}, err
}

// redo applies a redo file to the replica's data. It is idempotent, so it can be restarted after an
// interruption at any point.
func (s *Store) redo(ctx context.Context, base *index, redo *os.File, next Replica) (Replica, error) {
	survives, err := survivingFiles(base, redo)
	if err != nil {
		return next, err
	}
	t, err := openTree(s.replicaPath(next.ID, dataDir), s.step)
	if err != nil {
		return next, err
	}
	defer t.close()
	b := newBuild(base, t)
	b.survives = survives
	in := bufio.NewReaderSize(redo, 256<<10)
	for {
		kind, body, err := readFrame(in)
		if err == nil {
			err = checkpoint(ctx)
		}
		if err == nil && kind == frameEnd {
			return s.complete(ctx, b, b.index(), next)
		}
		if err == nil {
			err = b.applyFrame(kind, body)
		}
		if err != nil {
			return next, err
		}
	}
}

// complete finishes a replica whose file contents have been written. It applies the remaining
// changes, syncs and verifies the files, and records the new state.
func (s *Store) complete(ctx context.Context, b *build, target *index, next Replica) (Replica, error) {
	touched := b.touched(target)
	if err := errors.Join(b.applyIndex(target, touched), b.tree.closeFile()); err != nil {
		return next, err
	}
	s.step("sync")
	start := time.Now()
	if err := b.sync(target, touched); err != nil {
		return next, err
	}
	if err := b.verify(ctx, target, touched, start); err != nil {
		return next, err
	}
	return next, s.record(&next, target)
}

// maxIndividualSyncs is the maximum number of files that are synced one by one. Above that, syncing
// the whole file system is cheaper, even though it includes unrelated writes.
const maxIndividualSyncs = 64

// sync makes all changes durable.
func (b *build) sync(target *index, touched map[string]bool) error {
	paths := map[string]bool{}
	for p := range touched {
		paths[p] = true
		paths[parentOf(p)] = true
	}
	for p := range b.deleted {
		paths[parentOf(p)] = true
	}
	if len(paths) > maxIndividualSyncs {
		dir, err := os.Open(b.tree.dir)
		if err != nil {
			return err
		}
		defer dir.Close()
		return unix.Syncfs(int(dir.Fd()))
	}
	for p := range paths {
		e := target.byPath[p]
		if !e.regular() && !e.isDir() {
			continue // covered by syncing its directory
		}
		name, err := b.tree.resolve(p)
		if err != nil {
			return err
		}
		f, err := os.Open(name)
		if err != nil {
			return withPath(p, err)
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return withPath(p, err)
		}
	}
	return nil
}

// verify reads the changed files back from disk and records their stamps. A stamp is trusted if it
// had settled (see settledAt) by the time start.
func (b *build) verify(ctx context.Context, target *index, touched map[string]bool, start time.Time) error {
	buf := make([]byte, maxBlock)
	for _, e := range target.entries {
		if !e.regular() || !touched[e.path] {
			continue
		}
		if err := checkpoint(ctx); err != nil {
			return err
		}
		name, err := b.tree.resolve(e.path)
		if err != nil {
			return err
		}
		if err := verifyFile(ctx, name, e, b.base.get(e.path), buf); err != nil {
			return withPath(e.path, err)
		}
		e.trusted = e.seen.settledAt(start)
	}
	return nil
}

// verifyFile reads back the blocks of e that differ from old and checks their sums.
func verifyFile(ctx context.Context, name string, e, old *entry, buf []byte) error {
	f, err := os.OpenFile(name, os.O_RDONLY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	st, err := statAt(int(f.Fd()), "", unix.AT_EMPTY_PATH)
	if err != nil {
		return err
	}
	if st.size != e.size {
		return fmt.Errorf("%s has %d bytes on disk, expected %d", disk.QuotePath(e.path), st.size, e.size)
	}
	e.seen = st.stamp
	_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) // force a read from disk
	block := blockSize(e.size)
	data := int64(0) // offset of the next data; holes need not be read
	for i, want := range e.blocks {
		if old.regular() && i < len(old.blocks) && old.blocks[i] == want && blockSize(old.size) == block {
			continue
		}
		if err := checkpoint(ctx); err != nil {
			return err
		}
		offset := int64(i) * block
		b := buf[:min(block, e.size-offset)]
		if want == (sum{}) && offset >= data {
			data, err = unix.Seek(int(f.Fd()), offset, unix.SEEK_DATA)
			if errors.Is(err, unix.ENXIO) {
				data = e.size
				err = nil
			}
			if err != nil {
				return err
			}
		}
		if want == (sum{}) && offset+int64(len(b)) <= data {
			continue
		}
		if _, err := f.ReadAt(b, offset); err != nil {
			return err
		}
		if blockSum(b) != want {
			return fmt.Errorf("this node's disk returned different data than was written to %s", disk.QuotePath(e.path))
		}
	}
	return nil
}

// Verify reads a whole replica and records any differences from what was sent, so that the next
// transfer repairs them. Run it every few days to detect silent disk corruption.
func (s *Store) Verify(ctx context.Context, id string) (Replica, error) {
	ctx, release, err := s.acquire(ctx, id)
	if err != nil {
		return Replica{}, err
	}
	defer release()
	c, err := s.finish(ctx, id)
	if err == nil && c.Number == 0 {
		err = fmt.Errorf("replica of volume %s: %w", id, ErrNoReplica)
	}
	if err != nil {
		return c, err
	}
	want, err := load(s.replicaPath(id, indexFile))
	if err != nil {
		return c, err
	}
	actual, err := (&scan{}).run(ctx, s.replicaPath(id, dataDir))
	if err != nil {
		return c, err
	}
	for _, e := range actual.entries {
		e.ignoreLimits(want.get(e.path))
	}
	if actual.digest() == c.Index {
		return c, nil
	}
	c.Damaged = 0
	for _, e := range actual.entries {
		if !e.same(want.get(e.path)) {
			c.Damaged++
		}
	}
	if want != nil {
		for _, e := range want.entries {
			if actual.byPath[e.path] == nil {
				c.Damaged++
			}
		}
	}
	return c, s.record(&c, actual)
}

// ignoreLimits adjusts an entry that was read from a replica to match the entry that was sent. It
// removes only differences that are caused by limitations of the replica's file system, so that
// they do not count as damage.
func (e *entry) ignoreLimits(sent *entry) {
	if sent == nil {
		return
	}
	if sent.mtime.storedAs(e.mtime) {
		e.mtime = sent.mtime
	}
	if sent.dropped != 0 && sent.dropped.equalExcept(e.xattrs, sent.xattrs) {
		e.xattrs = sent.xattrs
		e.dropped = sent.dropped
	}
}
