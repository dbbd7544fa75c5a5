package replication

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/atomicfile"
)

// A Target is the copy that a machine is willing to receive.
type Target struct {
	ID string
	// Generation is that of the owner whose data is wanted: that of an earlier one is refused,
	// and so it is if data of a later one is here.
	Generation int64
}

// farewell is how long who has failed waits until the other side has read that.
const farewell = 5 * time.Second

// Receive takes a copy that Send sends, and returns it once it is whole and safe on disk. When
// it fails the last whole copy is still there, and who sends is told why. conn is closed when
// ctx ends; otherwise it is left open, and the caller closes it.
func (s *Store) Receive(ctx context.Context, conn io.ReadWriteCloser, t Target) (Copy, error) {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	over := make(chan struct{})
	defer close(over)
	in := listen(conn, over)
	c, err := s.receive(ctx, in, conn, t)
	if _, failed := conn.Write(frameJSON(frameAnswer, answerOf(c, err))); err == nil {
		return c, nil // whole, whether the other side learns it or not
	} else if failed == nil {
		ctx, cancel := context.WithTimeout(ctx, farewell)
		defer cancel()
		for failed == nil { // until the other side has read the answer, and closes
			_, _, failed = in.next(ctx)
		}
	}
	return c, err
}

func (s *Store) receive(ctx context.Context, in inbox, out io.Writer, t Target) (Copy, error) {
	if err := plainName(t.ID); err != nil {
		return Copy{}, err
	}
	ctx = withAlive(ctx, func() { _, _ = out.Write(frame(frameAlive, nil)) }) // if it cannot be told, reading fails soon
	var hello greeting
	if err := in.await(ctx, frameHello, &hello); err != nil {
		return Copy{}, err
	}
	if hello.ID != t.ID || hello.Protocol != protocolBuild {
		return Copy{}, fmt.Errorf("volume %q was sent by protocol %d, and %s is wanted by protocol %d: %w", hello.ID, hello.Protocol, t.ID, protocolBuild, errForeign)
	}
	r, same, err := s.prepare(ctx, t, hello)
	if err != nil {
		return r.last, err
	}
	if hello.Commit != nil {
		var leave func()
		if r.commit, leave, err = s.join(*hello.Commit); err != nil {
			return r.last, err
		}
		defer leave()
	}
	if err := greet(out, same, r.base); err != nil { // others may use the copy: a node that was lost keeps this waiting
		return r.last, err
	}
	ctx, release, err := s.take(ctx, t.ID)
	if err != nil {
		return r.last, err
	}
	defer release()
	if now, err := s.usable(t, hello); err != nil || now.Number != r.last.Number || now.Index != r.last.Index || !now.At.Equal(r.last.At) {
		return now, errors.Join(err, fmt.Errorf("the copy of volume %s has changed meanwhile: %w", t.ID, ErrBusy))
	}
	defer r.close()
	r.known = sync.OnceValues(func() (*index, error) { return s.known(ctx, r.last, t.ID) })
	if hello.Awaits && r.base == nil {
		r.early.Go(func() { _, _ = r.known() }) // begin hears of an error
		defer r.early.Wait()
	}
	next, err := r.run(ctx, in)
	if failed := r.leave(err); err != nil {
		return r.last, errors.Join(s.explain(err), failed)
	}
	return next, nil
}

// prepare finds out what is here of a volume, and whether who sends has the same.
func (s *Store) prepare(ctx context.Context, t Target, hello greeting) (r *reception, same bool, err error) {
	r = &reception{store: s, id: t.ID, generation: hello.Generation, sum: sha256.New()}
	ctx, release, err := s.take(ctx, t.ID)
	if err != nil {
		return r, false, err
	}
	defer release()
	if r.last, err = s.finish(ctx, t.ID); err != nil {
		return r, false, err
	}
	if r.last, err = s.usable(t, hello); err != nil {
		return r, false, err
	}
	if _, missing := os.Lstat(s.copy(t.ID, indexFile)); missing == nil && !s.checkDue(t.ID) && r.last.Number > 0 && r.last.Index == hello.Index && hello.Index != (digest{}) {
		return r, true, nil // it is read once something has changed
	}
	if r.base, err = s.known(ctx, r.last, t.ID); err != nil {
		return r, false, err
	}
	r.last, err = s.usable(t, hello) // known may have written down what it found
	return r, r.base != nil && r.base.digest() == hello.Index, err
}

// usable returns the state of the copy, if it may become one of what is sent.
func (s *Store) usable(t Target, hello greeting) (Copy, error) {
	if who, err := readIdentity(s.volume(t.ID), t.ID); !errors.Is(err, ErrNoVolume) {
		return Copy{}, errors.Join(err, fmt.Errorf("volume %s, generation %d: %w", t.ID, who.Generation, ErrOwned))
	}
	last, err := s.state(t.ID)
	if err != nil && !errors.Is(err, ErrNoCopy) {
		return last, err
	}
	if known := max(last.Generation, t.Generation); hello.Generation < known {
		return last, fmt.Errorf("a copy of generation %d was sent, and %d is known here: %w", hello.Generation, known, ErrGeneration)
	}
	return last, nil
}

// await reads a message of a kind.
func (in inbox) await(ctx context.Context, kind byte, into any) error {
	got, body, err := in.next(ctx)
	if err != nil {
		return err
	}
	if got != kind {
		return errForeign
	}
	return json.Unmarshal(body, into)
}

// greet tells who sends what is here, unless it has the same.
func greet(out io.Writer, same bool, base *index) error {
	if _, err := out.Write(frameJSON(frameWelcome, welcome{Same: same})); err != nil || same {
		return err
	}
	var buf []byte
	if base != nil {
		for _, e := range base.entries {
			if buf = e.appendTo(buf, true); len(buf) >= frameSize {
				if _, err := out.Write(framePacked(frameIndex, buf)); err != nil {
					return err
				}
				buf = buf[:0]
			}
		}
	}
	if len(buf) > 0 {
		if _, err := out.Write(framePacked(frameIndex, buf)); err != nil {
			return err
		}
	}
	_, err := out.Write(frame(frameIndex, nil))
	return err
}

// known returns the index of what a copy's folder holds, nil if there is nothing. Unless it
// was written with the copy the files are read.
func (s *Store) known(ctx context.Context, c Copy, id string) (*index, error) {
	if _, err := os.Lstat(s.copy(id, dataDir)); err != nil {
		return nil, ignoreMissing(err) //nolint:nilnil // as said
	}
	x, err := load(s.copy(id, indexFile))
	if err != nil || x != nil && c.Index == x.digest() && x.looksLike(s.copy(id, dataDir)) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.checked[id] = time.Now()
		return x, err
	}
	x, err = (&scan{last: x}).run(ctx, s.copy(id, dataDir))
	if err != nil || c.Number == 0 {
		return x, err
	}
	return x, s.record(&c, x)
}

// checkEvery is how often the files of a copy are compared with its index though the volume has
// not changed: people write to what they find, and disks are repaired.
const checkEvery = 30 * time.Minute

func (s *Store) checkDue(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.checked[id]) >= checkEvery
}

// looksLike tells whether the files in a folder are those that the index was written with. It
// opens none.
func (x *index) looksLike(dir string) bool {
	for _, e := range x.entries {
		st, err := statAt(unix.AT_FDCWD, filepath.Join(dir, e.path), 0)
		if err != nil || st.mode&unix.S_IFMT != e.kind() || e.regular() && st.stamp != e.seen {
			return false
		}
	}
	return true
}

// record writes down what a copy holds. The index comes first: without the other it is read
// anew, at worst.
func (s *Store) record(c *Copy, x *index) error {
	c.Index = x.digest()
	c.Bytes, c.Files = x.size()
	c.Warning = x.droppedWarning()
	s.step("write the index")
	if err := x.save(s.copy(c.ID, indexFile), atomicfile.Synced); err != nil {
		return err
	}
	s.step("write the state")
	return writeJSON(s.copy(c.ID, copyFile), c)
}

// A reception is one copy that comes in. Onto a whole copy it is kept beside that until all of
// it is there; where none is whole it goes straight to its place.
type reception struct {
	store *Store
	id    string
	// generation is that of who sends.
	generation int64
	last       Copy
	base       *index
	known      func() (*index, error) // reads what base is to be, once
	early      sync.WaitGroup         // does so before anything comes
	build      *build
	part       *os.File // nil: straight to its place
	sum        hash.Hash
	commit     *groupCommit // nil for a single volume
}

func (r *reception) run(ctx context.Context, in inbox) (Copy, error) {
	for {
		kind, body, err := in.next(ctx)
		if err != nil {
			return Copy{}, err
		}
		if kind == frameEnd {
			var end ending
			if err := json.Unmarshal(body, &end); err != nil {
				return Copy{}, err
			}
			if end.Copy.Generation != r.generation {
				return Copy{}, errForeign
			}
			if r.build == nil && r.last.Number > 0 && end.Index == r.last.Index {
				r.early.Wait() // it may write down what it finds
				return r.same(ctx, end.Copy)
			}
			if err := r.begin(ctx); err != nil {
				return Copy{}, err
			}
			return r.end(ctx, end, frame(kind, body))
		}
		if err := r.begin(ctx); err != nil {
			return Copy{}, err
		}
		need := r.build.grows
		if r.part == nil {
			need = 0 // it is written already
		}
		if err := r.store.room(need); err != nil {
			return Copy{}, err
		}
		whole := frame(kind, body)
		r.sum.Write(whole)
		if r.part != nil {
			if _, err := r.part.Write(whole); err != nil {
				return Copy{}, err
			}
		}
		if err := r.build.take(kind, body); err != nil {
			return Copy{}, err
		}
	}
}

// take takes a frame of records or changes.
func (b *build) take(kind byte, body []byte) error {
	plain, err := unpackFrame(body)
	if err != nil {
		return err
	}
	switch kind {
	case frameRecords:
		return replay(plain, b)
	case frameChanges:
		return b.changes(plain)
	}
	return errForeign
}

// same writes down that the volume was as before at a later moment.
func (r *reception) same(ctx context.Context, c Copy) (Copy, error) {
	if err := r.awaitGroup(ctx); err != nil {
		return Copy{}, err
	}
	c.ID, c.Number, c.Index, c.Bytes, c.Files = r.id, r.last.Number+1, r.last.Index, r.last.Bytes, r.last.Files
	c.Warning = r.last.Warning
	return c, writeJSON(r.store.copy(r.id, copyFile), c)
}

// begin prepares for what comes, unless it has.
func (r *reception) begin(ctx context.Context) error {
	if r.build != nil {
		return nil
	}
	if r.base == nil {
		var err error
		if r.base, err = r.known(); err != nil {
			return err
		}
	}
	if r.last.Number > 0 {
		r.build = newBuild(r.base, nil)
		var err error
		r.part, err = os.OpenFile(r.store.copy(r.id, partFile), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
		return err
	}
	if err := os.MkdirAll(r.store.copy(r.id), 0o700); err != nil {
		return err
	}
	// First, as an empty folder must not count as what was whole. Its time tells another one that
	// comes in that this one has begun.
	if err := writeJSON(r.store.copy(r.id, copyFile), Copy{ID: r.id, Generation: r.last.Generation, At: time.Now()}); err != nil {
		return err
	}
	if err := os.MkdirAll(r.store.copy(r.id, dataDir), 0o700); err != nil {
		return err
	}
	t, err := openTree(r.store.copy(r.id, dataDir), r.store.step)
	if err != nil {
		return err
	}
	r.build = newBuild(r.base, t)
	return nil
}

func (r *reception) end(ctx context.Context, end ending, whole []byte) (Copy, error) {
	now := r.build.index()
	if end.Sum != digest(r.sum.Sum(nil)) || end.Index != now.digest() {
		// Whatever the reason is, what is known of this copy cannot be relied on.
		return Copy{}, errors.Join(errors.New("the copy is not what was sent"), ignoreMissing(os.Remove(r.store.copy(r.id, indexFile))))
	}
	if err := r.build.probeAttributes(r.store.copy(r.id)); err != nil {
		return Copy{}, err
	}
	end.Copy.ID, end.Copy.Number = r.id, r.last.Number+1
	if r.part == nil {
		if err := r.awaitGroup(ctx); err != nil {
			return Copy{}, err
		}
		return r.store.complete(ctx, r.build, now, end.Copy)
	}
	if now.digest() == r.base.digest() { // it was changed and changed back
		return r.same(ctx, end.Copy)
	}
	if _, err := r.part.Write(whole); err != nil {
		return Copy{}, err
	}
	if err := r.readBack(end.Sum, int64(len(whole))); err != nil {
		return Copy{}, err
	}
	if err := r.store.room(r.build.grows); err != nil {
		return Copy{}, err
	}
	r.store.step("commit")
	name := redoFile
	if r.commit != nil {
		name = preparedPrefix + r.commit.token
	}
	if err := os.Rename(r.store.copy(r.id, partFile), r.store.copy(r.id, name)); err != nil {
		return Copy{}, err
	}
	if err := atomicfile.SyncDir(r.store.copy(r.id)); err != nil {
		return Copy{}, err
	}
	if r.commit != nil {
		if err := r.commit.prepared(ctx); err != nil {
			return Copy{}, errors.Join(err, r.store.resolve(r.id))
		}
	}
	r.store.step("committed")
	return r.store.finishUpon(ctx, r.id, r.base)
}

// awaitGroup waits for the commit of the group, for a member that has no prepared file.
func (r *reception) awaitGroup(ctx context.Context) error {
	if r.commit == nil {
		return nil
	}
	if err := r.commit.prepared(ctx); err != nil {
		return err
	}
	return r.store.dropRecord(r.commit.token)
}

// readBack compares what the disk has with what was sent.
func (r *reception) readBack(want digest, tail int64) error {
	if err := r.part.Sync(); err != nil {
		return err
	}
	_ = unix.Fadvise(int(r.part.Fd()), 0, 0, unix.FADV_DONTNEED) // so that it comes from the disk
	size, err := r.part.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	h := sha256.New()
	if _, err := io.Copy(h, io.NewSectionReader(r.part, 0, size-tail)); err != nil {
		return err
	}
	if digest(h.Sum(nil)) != want {
		return fmt.Errorf("the disk of this node gives back something else than was written to %s", r.store.copy(r.id, partFile))
	}
	return r.part.Close()
}

// close lets go of the files. What could still fail was done before.
func (r *reception) close() {
	if r.part != nil {
		_ = r.part.Close()
	}
	if r.build != nil && r.build.tree != nil {
		r.build.tree.close()
	}
}

// leave takes away what is of no use any more. What went straight to its place stays after an
// error, as the next attempt goes on from there, unless the disk is full.
func (r *reception) leave(err error) error {
	r.close()
	if r.part != nil {
		return ignoreMissing(os.Remove(r.store.copy(r.id, partFile)))
	}
	if r.build == nil || err == nil {
		return nil
	}
	if errors.Is(err, ErrFull) || errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return removeTree(r.store.copy(r.id))
	}
	return nil
}

// explain has a full disk be told as such.
func (s *Store) explain(err error) error {
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return fmt.Errorf("%w: %w", ErrFull, err)
	}
	return err
}

// What a copy leaves free of its disk, for all others: this part, or so many bytes.
const (
	leavePart  = 20
	leaveBytes = 4 << 30
)

// room refuses to fill the disk.
func (s *Store) room(need int64) error {
	var st unix.Statfs_t
	if err := unix.Statfs(s.dir, &st); err != nil {
		return &fs.PathError{Op: "statfs", Path: s.dir, Err: err}
	}
	free := int64(st.Bavail) * st.Bsize                           //nolint:gosec // no disk is that large
	leave := min(int64(st.Blocks)*st.Bsize/leavePart, leaveBytes) //nolint:gosec // as above
	if free-need >= leave {
		return nil
	}
	return fmt.Errorf("%w: %d MiB are free, %d MiB are still needed, and %d MiB are left to others: free some of %s, or keep the copy elsewhere",
		ErrFull, free>>20, need>>20, leave>>20, filepath.Clean(s.dir))
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
