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

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// Target identifies the replica that a node is willing to receive.
type Target struct {
	ID string
	// Generation is the generation of the expected owner. Data of an earlier generation is
	// rejected, as is any data older than the local replica.
	Generation int64
}

// lingerTimeout is how long a failed receiver waits for the sender to read its error.
const lingerTimeout = 5 * time.Second

// Receive accepts a transfer from Send and returns the replica once it is complete and durable. On
// failure, the last complete replica remains, and the error is reported to the sender. Receive
// closes conn only if ctx is done; otherwise the caller must close it.
func (s *Store) Receive(ctx context.Context, conn io.ReadWriteCloser, t Target) (Replica, error) {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	done := make(chan struct{})
	defer close(done)
	in := listen(conn, done)
	c, err := s.receive(ctx, in, conn, t)
	if _, connErr := conn.Write(frameJSON(frameResponse, newResponse(c, err))); err == nil {
		return c, nil // complete, even if the response is lost
	} else if connErr == nil {
		ctx, cancel := context.WithTimeout(ctx, lingerTimeout)
		defer cancel()
		for connErr == nil { // until the sender has read the response and closed
			_, _, connErr = in.next(ctx)
		}
	}
	return c, err
}

func (s *Store) receive(ctx context.Context, in inbox, out io.Writer, t Target) (Replica, error) {
	if err := validateNames(t.ID); err != nil {
		return Replica{}, err
	}
	ctx = withKeepalive(ctx, func() { _, _ = out.Write(frame(frameKeepalive, nil)) }) // if the write fails, the next read will too
	var hello helloMsg
	if err := in.await(ctx, frameHello, &hello); err != nil {
		return Replica{}, err
	}
	if hello.ID != t.ID || hello.Protocol != protocolVersion {
		return Replica{}, fmt.Errorf("received volume %q with protocol %d, expected %s with protocol %d: %w", hello.ID, hello.Protocol, t.ID, protocolVersion, errProtocol)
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
	if err := sendWelcome(out, same, r.base); err != nil { // the replica is released here, because a lost sender could block this write
		return r.last, err
	}
	ctx, release, err := s.acquire(ctx, t.ID)
	if err != nil {
		return r.last, err
	}
	defer release()
	if current, err := s.checkAcceptable(t, hello); err != nil || current.Number != r.last.Number || current.Index != r.last.Index || !current.At.Equal(r.last.At) {
		return current, errors.Join(err, fmt.Errorf("the replica of volume %s changed during the handshake: %w", t.ID, ErrBusy))
	}
	defer r.close()
	r.loadBase = sync.OnceValues(func() (*index, error) { return s.currentIndex(ctx, r.last, t.ID) })
	if hello.Awaits && r.base == nil {
		r.preload.Go(func() { _, _ = r.loadBase() }) // begin reports any error
		defer r.preload.Wait()
	}
	next, err := r.run(ctx, in)
	cleanupErr := r.cleanup(err)
	if err != nil {
		return r.last, errors.Join(s.explain(err), cleanupErr)
	}
	return next, nil
}

// prepare loads the local state of the replica and reports whether its index equals the sender's.
func (s *Store) prepare(ctx context.Context, t Target, hello helloMsg) (r *receiver, same bool, err error) {
	r = &receiver{store: s, id: t.ID, generation: hello.Generation, sum: sha256.New()}
	ctx, release, err := s.acquire(ctx, t.ID)
	if err != nil {
		return r, false, err
	}
	defer release()
	if r.last, err = s.finish(ctx, t.ID); err != nil {
		return r, false, err
	}
	if r.last, err = s.checkAcceptable(t, hello); err != nil {
		return r, false, err
	}
	if _, statErr := os.Lstat(s.replicaPath(t.ID, indexFile)); statErr == nil && !s.checkDue(t.ID) && r.last.Number > 0 && r.last.Index == hello.Index && hello.Index != (digest{}) {
		return r, true, nil // the index is loaded only if something has changed
	}
	if r.base, err = s.currentIndex(ctx, r.last, t.ID); err != nil {
		return r, false, err
	}
	r.last, err = s.checkAcceptable(t, hello) // currentIndex may have updated the state
	return r, r.base != nil && r.base.digest() == hello.Index, err
}

// checkAcceptable returns the state of the replica, or an error if the sender's data may not
// replace it.
func (s *Store) checkAcceptable(t Target, hello helloMsg) (Replica, error) {
	if ident, err := readIdentity(s.volumePath(t.ID), t.ID); !errors.Is(err, ErrNoVolume) {
		return Replica{}, errors.Join(err, fmt.Errorf("volume %s, generation %d: %w", t.ID, ident.Generation, ErrOwned))
	}
	last, err := s.state(t.ID)
	if err != nil && !errors.Is(err, ErrNoReplica) {
		return last, err
	}
	if generation := max(last.Generation, t.Generation); hello.Generation < generation {
		return last, fmt.Errorf("received generation %d, but this node is at generation %d: %w", hello.Generation, generation, ErrGeneration)
	}
	return last, nil
}

// await reads the next frame, which must be of the given kind, and decodes it.
func (in inbox) await(ctx context.Context, kind byte, v any) error {
	got, body, err := in.next(ctx)
	if err != nil {
		return err
	}
	if got != kind {
		return errProtocol
	}
	return json.Unmarshal(body, v)
}

// sendWelcome responds to the hello, and sends the local index unless it equals the sender's.
func sendWelcome(out io.Writer, same bool, base *index) error {
	if _, err := out.Write(frameJSON(frameWelcome, welcomeMsg{Same: same})); err != nil || same {
		return err
	}
	var buf []byte
	if base != nil {
		for _, e := range base.entries {
			buf = e.appendTo(buf, true)
			if len(buf) >= frameSize {
				if _, err := out.Write(frameCompressed(frameIndex, buf)); err != nil {
					return err
				}
				buf = buf[:0]
			}
		}
	}
	if len(buf) > 0 {
		if _, err := out.Write(frameCompressed(frameIndex, buf)); err != nil {
			return err
		}
	}
	_, err := out.Write(frame(frameIndex, nil))
	return err
}

// currentIndex returns the index of a replica's data, or nil if there is no data. It rescans the
// files unless the stored index belongs to the replica and still matches them.
func (s *Store) currentIndex(ctx context.Context, c Replica, id string) (*index, error) {
	if _, err := os.Lstat(s.replicaPath(id, dataDir)); err != nil {
		return nil, ignoreMissing(err)
	}
	x, err := load(s.replicaPath(id, indexFile))
	if err != nil || x != nil && c.Index == x.digest() && x.matchesTree(s.replicaPath(id, dataDir)) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.checked[id] = time.Now()
		return x, err
	}
	x, err = (&scan{last: x}).run(ctx, s.replicaPath(id, dataDir))
	if err != nil || c.Number == 0 {
		return x, err
	}
	return x, s.record(&c, x)
}

// checkInterval is how often a replica's files are compared with its index even if the volume is
// unchanged. A user or a file system repair may have modified them.
const checkInterval = 30 * time.Minute

func (s *Store) checkDue(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.checked[id]) >= checkInterval
}

// matchesTree reports whether the files in dir still match the index. It only stats them.
func (x *index) matchesTree(dir string) bool {
	for _, e := range x.entries {
		st, err := statAt(unix.AT_FDCWD, filepath.Join(dir, e.path), 0)
		if err != nil || st.mode&unix.S_IFMT != e.kind() || e.regular() && st.stamp != e.seen {
			return false
		}
	}
	return true
}

// record saves the index and then the state of a replica. After a crash between the two, the files
// are at worst rescanned.
func (s *Store) record(c *Replica, x *index) error {
	c.Index = x.digest()
	c.Bytes, c.Files = x.size()
	c.Warning = x.droppedWarning()
	s.step("write the index")
	if err := x.save(s.replicaPath(c.ID, indexFile), atomicfile.Synced); err != nil {
		return err
	}
	s.step("write the state")
	return writeState(s.replicaPath(c.ID, replicaFile), *c)
}

// receiver is one incoming transfer. If there is a complete replica, the update is staged in a
// separate file until the whole update has arrived. Otherwise the update is written directly to the
// replica's data.
type receiver struct {
	store *Store
	id    string
	// generation is the sender's generation.
	generation int64
	last       Replica
	base       *index
	loadBase   func() (*index, error) // loads base, at most once
	preload    sync.WaitGroup         // runs loadBase before any data arrives
	build      *build
	part       *os.File // nil when writing in place
	sum        hash.Hash
	commit     *groupCommit // nil for a single volume
}

func (r *receiver) run(ctx context.Context, in inbox) (Replica, error) {
	for {
		kind, body, err := in.next(ctx)
		if err != nil {
			return Replica{}, err
		}
		if kind == frameEnd {
			var end trailer
			if err := json.Unmarshal(body, &end); err != nil {
				return Replica{}, err
			}
			if end.Replica.Generation != r.generation {
				return Replica{}, errProtocol
			}
			if r.build == nil && r.last.Number > 0 && end.Index == r.last.Index {
				r.preload.Wait() // loadBase may update the stored state
				return r.recordUnchanged(ctx, end.Replica)
			}
			if err := r.begin(ctx); err != nil {
				return Replica{}, err
			}
			return r.end(ctx, end, frame(kind, body))
		}
		if err := r.begin(ctx); err != nil {
			return Replica{}, err
		}
		need := r.build.extraBytes
		if r.part == nil {
			need = 0 // already written
		}
		if err := r.store.checkSpace(need); err != nil {
			return Replica{}, err
		}
		raw := frame(kind, body)
		r.sum.Write(raw)
		if r.part != nil {
			if _, err := r.part.Write(raw); err != nil {
				return Replica{}, err
			}
		}
		if err := r.build.applyFrame(kind, body); err != nil {
			return Replica{}, err
		}
	}
}

// applyFrame applies a records frame or a changes frame.
func (b *build) applyFrame(kind byte, body []byte) error {
	var err error
	b.buf, err = decoder().DecodeAll(body, b.buf[:0])
	if err != nil {
		return err
	}

	switch kind {
	case frameRecords:
		return replay(b.buf, b)
	case frameChanges:
		return b.changes(b.buf)
	}
	return errProtocol
}

// recordUnchanged advances the replica's point in time when the volume has not changed.
func (r *receiver) recordUnchanged(ctx context.Context, c Replica) (Replica, error) {
	if err := r.awaitGroup(ctx); err != nil {
		return Replica{}, err
	}
	c.ID = r.id
	c.Number = r.last.Number + 1
	c.Index = r.last.Index
	c.Bytes = r.last.Bytes
	c.Files = r.last.Files
	c.Warning = r.last.Warning
	return c, writeState(r.store.replicaPath(r.id, replicaFile), c)
}

// begin sets up the build on first use.
func (r *receiver) begin(ctx context.Context) error {
	if r.build != nil {
		return nil
	}
	if r.base == nil {
		var err error
		if r.base, err = r.loadBase(); err != nil {
			return err
		}
	}
	if r.last.Number > 0 {
		r.build = newBuild(r.base, nil)
		var err error
		r.part, err = os.OpenFile(r.store.replicaPath(r.id, partFile), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
		return err
	}
	if err := os.MkdirAll(r.store.replicaPath(r.id), 0o700); err != nil {
		return err
	}
	// Write the state first, so that an empty directory is not mistaken for a complete replica. The
	// time in the state also lets a concurrent transfer detect that this transfer has started.
	if err := writeState(r.store.replicaPath(r.id, replicaFile), Replica{ID: r.id, Generation: r.last.Generation, At: time.Now()}); err != nil {
		return err
	}
	if err := os.MkdirAll(r.store.replicaPath(r.id, dataDir), 0o700); err != nil {
		return err
	}
	t, err := openTree(r.store.replicaPath(r.id, dataDir), r.store.step)
	if err != nil {
		return err
	}
	r.build = newBuild(r.base, t)
	return nil
}

func (r *receiver) end(ctx context.Context, end trailer, raw []byte) (Replica, error) {
	target := r.build.index()
	if end.Sum != digest(r.sum.Sum(nil)) || end.Index != target.digest() {
		// Whatever the cause, the replica's index can no longer be trusted.
		return Replica{}, errors.Join(errors.New("the received data does not match the sender's checksum"), ignoreMissing(os.Remove(r.store.replicaPath(r.id, indexFile))))
	}
	if err := r.build.probeAttributes(r.store.replicaPath(r.id)); err != nil {
		return Replica{}, err
	}
	end.Replica.ID = r.id
	end.Replica.Number = r.last.Number + 1
	if r.part == nil {
		if err := r.awaitGroup(ctx); err != nil {
			return Replica{}, err
		}
		return r.store.complete(ctx, r.build, target, end.Replica)
	}
	if target.digest() == r.base.digest() { // the changes cancel out
		return r.recordUnchanged(ctx, end.Replica)
	}
	if _, err := r.part.Write(raw); err != nil {
		return Replica{}, err
	}
	if err := r.readBack(end.Sum, int64(len(raw))); err != nil {
		return Replica{}, err
	}
	if err := r.store.checkSpace(r.build.extraBytes); err != nil {
		return Replica{}, err
	}
	r.store.step("commit")
	name := redoFile
	if r.commit != nil {
		name = preparedPrefix + r.commit.token
	}
	if err := os.Rename(r.store.replicaPath(r.id, partFile), r.store.replicaPath(r.id, name)); err != nil {
		return Replica{}, err
	}
	if err := atomicfile.SyncDir(r.store.replicaPath(r.id)); err != nil {
		return Replica{}, err
	}
	if r.commit != nil {
		if err := r.commit.prepared(ctx); err != nil {
			return Replica{}, errors.Join(err, r.store.resolve(r.id))
		}
	}
	r.store.step("committed")
	return r.store.finishWithBase(ctx, r.id, r.base)
}

// awaitGroup waits for the commit of the group, for a member that has no prepared file.
func (r *receiver) awaitGroup(ctx context.Context) error {
	if r.commit == nil {
		return nil
	}
	if err := r.commit.prepared(ctx); err != nil {
		return err
	}
	return r.store.dropRecord(r.commit.token)
}

// readBack syncs the staged file and verifies its checksum from disk.
func (r *receiver) readBack(want digest, tail int64) error {
	if err := r.part.Sync(); err != nil {
		return err
	}
	_ = unix.Fadvise(int(r.part.Fd()), 0, 0, unix.FADV_DONTNEED) // force a read from disk
	size, err := r.part.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	h := sha256.New()
	if _, err := io.Copy(h, io.NewSectionReader(r.part, 0, size-tail)); err != nil {
		return err
	}
	if digest(h.Sum(nil)) != want {
		return fmt.Errorf("this node's disk returned different data than was written to %s", r.store.replicaPath(r.id, partFile))
	}
	return r.part.Close()
}

// close releases the files. It ignores errors, because all writes have already been checked.
func (r *receiver) close() {
	if r.part != nil {
		_ = r.part.Close()
	}
	if r.build != nil && r.build.tree != nil {
		r.build.tree.close()
	}
}

// cleanup removes temporary files. After an error, data that was written in place is kept for the
// next attempt to reuse, unless the disk is full.
func (r *receiver) cleanup(err error) error {
	r.close()
	if r.part != nil {
		return ignoreMissing(os.Remove(r.store.replicaPath(r.id, partFile)))
	}
	if r.build == nil || err == nil {
		return nil
	}
	if errors.Is(err, ErrFull) || errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return removeTree(r.store.replicaPath(r.id))
	}
	return nil
}

// explain wraps out-of-space errors in ErrFull.
func (s *Store) explain(err error) error {
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return fmt.Errorf("%w: %w", ErrFull, err)
	}
	return err
}

// A replica leaves 1/reserveDivisor of its disk free for other uses, but no more than
// maxReserveBytes.
const (
	reserveDivisor  = 20
	maxReserveBytes = 4 << 30
)

// checkSpace returns ErrFull if writing need bytes would use up the reserve.
func (s *Store) checkSpace(need int64) error {
	var st unix.Statfs_t
	if err := unix.Statfs(s.dir, &st); err != nil {
		return &fs.PathError{Op: "statfs", Path: s.dir, Err: err}
	}
	free := int64(st.Bavail) * st.Bsize
	reserve := min(int64(st.Blocks)*st.Bsize/reserveDivisor, maxReserveBytes)
	if s.NoReserve {
		reserve = 0
	}
	if free-need >= reserve {
		return nil
	}
	return fmt.Errorf("%w: %d MiB free, %d MiB still needed, %d MiB reserved; free up space in %s or keep the replica on another node",
		ErrFull, free>>20, need>>20, reserve>>20, filepath.Clean(s.dir))
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
