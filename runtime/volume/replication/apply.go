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

	"github.com/skein-dev/skein/internal/atomicfile"
	"github.com/skein-dev/skein/runtime/disk"
)

// finish brings a copy that was committed into its place, if there is one, and returns the
// state of the last whole copy, the zero value if there is none. It goes on wherever an earlier
// one was broken off.
func (s *Store) finish(ctx context.Context, id string) (Copy, error) {
	return s.finishUpon(ctx, id, nil)
}

// finishUpon is finish for who knows what the data of the copy holds; nil: nobody does.
func (s *Store) finishUpon(ctx context.Context, id string, base *index) (Copy, error) {
	if err := s.resolve(id); err != nil {
		return Copy{}, err
	}
	last, err := s.state(id)
	if errors.Is(err, ErrNoCopy) {
		return Copy{}, nil
	}
	if err != nil {
		return last, err
	}
	if last.Number == 0 {
		return last, ignoreMissing(os.Remove(s.copy(id, redoFile))) // upon a whole copy that was lost
	}
	redo, err := os.Open(s.copy(id, redoFile))
	if errors.Is(err, fs.ErrNotExist) {
		return last, nil
	}
	if err != nil {
		return last, err
	}
	defer redo.Close()
	end, err := endingOf(redo)
	if err != nil {
		return last, fmt.Errorf("read %s: %w", redo.Name(), err)
	}
	if base == nil {
		base, err = load(s.copy(id, indexFile))
	}
	if err == nil && (base == nil || base.digest() != end.Base && base.digest() != end.Index) {
		base, err = (&scan{}).run(ctx, s.copy(id, dataDir)) // the index was damaged
	}
	if err != nil {
		return last, err
	}
	next := end.Copy
	next.ID, next.Number = id, last.Number+1
	switch {
	case base.digest() == end.Index: // it was broken off at the last step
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
		return last, fmt.Errorf("bring the last copy of volume %s into its place: %w", id, s.explain(err))
	}
	s.step("remove the redo")
	if err := os.Remove(redo.Name()); err != nil {
		return last, err
	}
	return next, atomicfile.SyncDir(s.copy(id))
}

// restart has the next copy go on from files that are between two moments, when nothing tells which
// are of which.
func (s *Store) restart(last Copy) (Copy, error) {
	next := Copy{ID: last.ID, Generation: last.Generation}
	return next, errors.Join(writeJSON(s.copy(last.ID, copyFile), next), ignoreMissing(os.Remove(s.copy(last.ID, indexFile))))
}

// eachFrame calls use with the kind and the body of each frame of a redo file, up to the last.
func eachFrame(redo io.ReaderAt, use func(kind byte, body *io.SectionReader) error) error {
	for at := int64(0); ; {
		var head [5]byte
		if _, err := redo.ReadAt(head[:], at); err != nil {
			return err
		}
		size := int64(head[1])<<24 | int64(head[2])<<16 | int64(head[3])<<8 | int64(head[4])
		if err := use(head[0], io.NewSectionReader(redo, at+5, size)); err != nil || head[0] == frameEnd {
			return err
		}
		at += 5 + size
	}
}

// endingOf reads the last frame of a redo file.
func endingOf(redo io.ReaderAt) (end ending, err error) {
	err = eachFrame(redo, func(kind byte, body *io.SectionReader) error {
		if kind != frameEnd {
			return nil
		}
		return json.NewDecoder(body).Decode(&end)
	})
	return end, err
}

// lasting returns which paths are regular files of their own once a redo file is applied to base.
func lasting(base *index, redo io.ReaderAt) (func(p string) bool, error) {
	b := newBuild(base, nil)
	err := eachFrame(redo, func(kind byte, body *io.SectionReader) error {
		if kind != frameChanges {
			return nil
		}
		packed, err := io.ReadAll(body)
		if err != nil {
			return err
		}
		return b.take(kind, packed)
	})
	return func(p string) bool {
		if e := b.set[p]; e != nil {
			return e.regular()
		}
		return !b.gone[p] && base.get(p).regular()
	}, err
}

// redo writes what a file has into the data of a copy. It can be repeated from the beginning,
// wherever it was broken off.
func (s *Store) redo(ctx context.Context, base *index, redo *os.File, next Copy) (Copy, error) {
	lasts, err := lasting(base, redo)
	if err != nil {
		return next, err
	}
	t, err := openTree(s.copy(next.ID, dataDir), s.step)
	if err != nil {
		return next, err
	}
	defer t.close()
	b := newBuild(base, t)
	b.lasts = lasts
	in := bufio.NewReaderSize(redo, 256<<10)
	for {
		kind, body, err := readFrame(in)
		if err == nil {
			err = alive(ctx)
		}
		if err == nil && kind == frameEnd {
			return s.complete(ctx, b, b.index(), next)
		}
		if err == nil {
			err = b.take(kind, body)
		}
		if err != nil {
			return next, err
		}
	}
}

// complete ends a copy whose files have their content: the rest of them is made right, all is
// on disk and was read back, and then it is written down.
func (s *Store) complete(ctx context.Context, b *build, now *index, next Copy) (Copy, error) {
	touched := b.touched(now)
	if err := errors.Join(b.settle(now, touched), b.tree.done()); err != nil {
		return next, err
	}
	s.step("sync")
	began := time.Now()
	if err := b.sync(now, touched); err != nil {
		return next, err
	}
	if err := b.verify(ctx, now, touched, began); err != nil {
		return next, err
	}
	return next, s.record(&next, now)
}

// fewFiles are written back one by one. For more it is cheaper to write back all of the disk,
// though others have written to it, too.
const fewFiles = 64

// sync has all that was written outlive a loss of power.
func (b *build) sync(now *index, touched map[string]bool) error {
	paths := map[string]bool{}
	for p := range touched {
		paths[p], paths[parentOf(p)] = true, true
	}
	for p := range b.gone {
		paths[parentOf(p)] = true
	}
	if len(paths) > fewFiles {
		dir, err := os.Open(b.tree.dir)
		if err != nil {
			return err
		}
		defer dir.Close()
		return unix.Syncfs(int(dir.Fd()))
	}
	for p := range paths {
		e := now.at[p]
		if !e.regular() && !e.folder() {
			continue // its folder has it
		}
		name, err := b.tree.name(p)
		if err != nil {
			return err
		}
		f, err := os.Open(name)
		if err != nil {
			return named(p, err)
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return named(p, err)
		}
	}
	return nil
}

// verify reads from disk what was written since began, and notes how the files look.
func (b *build) verify(ctx context.Context, now *index, touched map[string]bool, began time.Time) error {
	buf := make([]byte, maxBlock)
	for _, e := range now.entries {
		if !e.regular() || !touched[e.path] {
			continue
		}
		if err := alive(ctx); err != nil {
			return err
		}
		name, err := b.tree.name(e.path)
		if err != nil {
			return err
		}
		if err := verifyFile(ctx, name, e, b.base.get(e.path), buf); err != nil {
			return named(e.path, err)
		}
		e.trusted = e.seen.settledAt(began)
	}
	return nil
}

// verifyFile reads the blocks of a file that an older one has not.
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
		return fmt.Errorf("%s has %d bytes on disk, and not %d", disk.QuotePath(e.path), st.size, e.size)
	}
	e.seen = st.stamp
	_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) // so that it comes from the disk
	block := blockOf(e.size)
	data := int64(0) // where data comes next: holes need not be read to be zeros
	for i, want := range e.blocks {
		if old.regular() && i < len(old.blocks) && old.blocks[i] == want && blockOf(old.size) == block {
			continue
		}
		if err := alive(ctx); err != nil {
			return err
		}
		at := int64(i) * block
		b := buf[:min(block, e.size-at)]
		if want == (sum{}) && at >= data {
			data, err = unix.Seek(int(f.Fd()), at, unix.SEEK_DATA)
			if errors.Is(err, unix.ENXIO) {
				data, err = e.size, nil
			}
			if err != nil {
				return err
			}
		}
		if want == (sum{}) && at+int64(len(b)) <= data {
			continue
		}
		if _, err := f.ReadAt(b, at); err != nil {
			return err
		}
		if sumOf(b) != want {
			return fmt.Errorf("the disk of this node gives back something else than was written to %s", disk.QuotePath(e.path))
		}
	}
	return nil
}

// Verify reads all of a copy, and marks what is not as it was sent, so that the next copy mends
// it. It is for disks that forget, every few days.
func (s *Store) Verify(ctx context.Context, id string) (Copy, error) {
	ctx, release, err := s.take(ctx, id)
	if err != nil {
		return Copy{}, err
	}
	defer release()
	c, err := s.finish(ctx, id)
	if err == nil && c.Number == 0 {
		err = fmt.Errorf("copy of volume %s: %w", id, ErrNoCopy)
	}
	if err != nil {
		return c, err
	}
	want, err := load(s.copy(id, indexFile))
	if err != nil {
		return c, err
	}
	have, err := (&scan{}).run(ctx, s.copy(id, dataDir))
	if err != nil {
		return c, err
	}
	for _, e := range have.entries {
		e.ignoreLimits(want.get(e.path))
	}
	if have.digest() == c.Index {
		return c, nil
	}
	c.Damaged = 0
	for _, e := range have.entries {
		if !e.same(want.get(e.path)) {
			c.Damaged++
		}
	}
	if want != nil {
		for _, e := range want.entries {
			if have.at[e.path] == nil {
				c.Damaged++
			}
		}
	}
	return c, s.record(&c, have)
}

// ignoreLimits makes an entry that was read from a replica equal to the one that was sent, where
// the difference is a limit of the replica's file system rather than damage.
func (e *entry) ignoreLimits(sent *entry) {
	if sent == nil {
		return
	}
	if sent.mtime.storedAs(e.mtime) {
		e.mtime = sent.mtime
	}
	if sent.dropped != 0 && sent.dropped.without(e.xattrs, sent.xattrs) {
		e.xattrs, e.dropped = sent.xattrs, sent.dropped
	}
}
