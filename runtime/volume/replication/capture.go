package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"path/filepath"
	"slices"
	"time"

	"github.com/skein-dev/skein/runtime/volume/internal/workqueue"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// ErrNoScratch means that the changes that a Capture read during a freeze fit neither in memory nor
// on the disk.
var ErrNoScratch = errors.New("the disk is too full to buffer the data that changed during the backup")

// A Destination receives the content of one volume from a Capture. A later pass sends only the
// blocks that have changed. Blocks of zeros are never sent; File.BlockSum identifies them.
type Destination interface {
	// Begin starts a version of a regular file, whose block sums are not known yet. If fresh is set,
	// earlier data for the path is obsolete, and all of the file's blocks follow in ascending order.
	Begin(f File, fresh bool) error
	// Block sets a block of the current file. It does not retain data.
	Block(index int, data []byte) error
}

// A File is one path of a captured volume.
type File struct {
	Path     string // relative to the root, which is ""
	Link     string // for an additional hard link, the file's first path
	Mode     uint32 // st_mode, including the file type
	UID, GID uint32
	ModTime  time.Time
	Size     int64
	Device   uint64
	Target   string // of a symbolic link
	Attrs    []xattr.Attr

	sums []sum
}

// BlockSize returns the size of the file's blocks. The last block may be shorter.
func (f *File) BlockSize() int64 { return blockSize(f.Size) }

// Blocks returns the number of the file's blocks.
func (f *File) Blocks() int { return int(numBlocks(f.Size)) }

// BlockSum returns the XXH3-128 of a block. It returns false for a block of zeros.
func (f *File) BlockSum(i int) ([16]byte, bool) { return f.sums[i], f.sums[i] != sum{} }

func (e *entry) file() File {
	return File{
		Path: e.path, Mode: e.mode, UID: e.uid, GID: e.gid, ModTime: time.Unix(e.mtime.sec, int64(e.mtime.nsec)),
		Size: e.size, Device: e.device, Target: e.target, Attrs: decodeAttributes(e.xattrs), sums: e.blocks,
	}
}

// A Capture reads volumes and trees of the host at one point in time, as Send does, but without a replica.
// It keeps only an index of the files, and leaves their content to a Destination. It must be closed.
type Capture struct {
	store    *Store
	members  []*capturer
	unfrozen bool
	progress *index // see Progress
}

// A Source is one member of a Capture.
type Source struct {
	Volume Member // ignored if Tree is set
	Tree   *Tree
	To     Destination
	Since  *Baseline // what To has already; may be nil
}

// Capture makes the first pass over a group of volumes, which reads all of their data. dst[i]
// receives members[i].
func (s *Store) Capture(ctx context.Context, members []Member, dst []Destination) (*Capture, error) {
	c := s.NewCapture()
	for i, m := range members {
		if err := c.Add(ctx, Source{Volume: m, To: dst[i]}); err != nil {
			c.Close()
			return nil, err
		}
	}
	return c, nil
}

// NewCapture returns a Capture without members.
func (s *Store) NewCapture() *Capture { return &Capture{store: s} }

// Add makes the first pass over a new member.
func (c *Capture) Add(ctx context.Context, src Source) (err error) {
	w := &capturer{origin: origin{store: c.store}, tree: src.Tree, dst: src.To}
	if src.Tree == nil {
		w.origin, err = c.store.origin(src.Volume)
		if err != nil {
			return err
		}
	}
	if src.Since != nil {
		w.sent = src.Since.index
	}

	if _, err := w.livePass(ctx); err != nil {
		w.stopTracking()
		c.progress = w.partial
		return err
	}
	c.members = append(c.members, w)
	return nil
}

// Progress describes what the Destination had received when the last call to Add failed, or returns nil. The
// result is no state of the tree, and is useful only as Source.Since.
func (c *Capture) Progress() *Baseline {
	if c.progress == nil {
		return nil
	}
	return &Baseline{index: c.progress}
}

// Len returns the number of members.
func (c *Capture) Len() int { return len(c.members) }

// Close stops tracking changes. The results remain available.
func (c *Capture) Close() {
	for _, w := range c.members {
		w.stopTracking()
	}
}

// An Instant describes how a Capture reaches one point in time.
type Instant struct {
	Freeze    Freezer       // as in Group; no Destination is called during the freeze
	MaxFreeze time.Duration // as in Group
	// Always means that Freeze is called even if no file is changing, because it does other work too.
	Always bool
}

// Finish sends what has changed since, and returns the point in time of the data. After ErrFreeze,
// Finish can be called again.
func (c *Capture) Finish(ctx context.Context, freeze Freezer) (time.Time, error) {
	return c.FinishAt(ctx, Instant{Freeze: freeze})
}

// FinishAt is like Finish, with more options.
func (c *Capture) FinishAt(ctx context.Context, instant Instant) (time.Time, error) {
	c.unfrozen = instant.Freeze == nil
	p := &passes{Group: Group{Freeze: instant.Freeze, MaxFreeze: instant.MaxFreeze}, always: instant.Always, spoolDir: c.store.dir}
	for _, w := range c.members {
		p.members = append(p.members, w)
	}
	at, err := p.run(ctx, 2)
	for _, w := range c.members {
		if err == nil && w.tree == nil {
			_, err = w.owned() // a disk that was unmounted meanwhile looks like an empty volume
		}
	}
	return at, err
}

// Baseline describes what the Destination of a member has received. It returns nil if an error has left
// that unknown.
func (c *Capture) Baseline(member int) *Baseline {
	if x := c.members[member].sent; x != nil {
		return &Baseline{index: x}
	}
	return nil
}

// Unfrozen reports whether the last call to Finish had no Freezer.
func (c *Capture) Unfrozen() bool { return c.unfrozen }

// Files returns the files of a member after Finish. A directory precedes its contents, and a file
// its hard links.
func (c *Capture) Files(member int) iter.Seq[File] {
	return func(yield func(File) bool) {
		tree := c.members[member].sent
		for _, e := range tree.entries {
			first := tree.get(cmp.Or(e.link, e.path))
			if e.link != "" && !first.regular() {
				continue // it was deleted during a last pass that had no freeze
			}
			f := first.file()
			f.Path = e.path
			f.Link = e.link
			if !yield(f) {
				return
			}
		}
	}
}

// A capturer is the passer for one member of a Capture.
type capturer struct {
	origin // has only the store if tree is set
	tree   *Tree
	dst    Destination
	sent   *index // the state of dst
	// partial is set by a pass whose scan has failed. dst has the content of its files.
	partial *index

	tracker     *tracker // may be nil
	untrackable bool

	held      *index // the state of dst after release
	heldCalls []call // one for each item of the spool
}

// A call describes a call to a Destination, without the data of a block.
type call struct {
	begin *File // nil for a block
	fresh bool
	index int
}

type queuedCall struct {
	call
	data []byte
}

func (w *capturer) send(c call, data []byte) error {
	if c.begin != nil {
		return w.dst.Begin(*c.begin, c.fresh)
	}
	return w.dst.Block(c.index, data)
}

func (w *capturer) livePass(ctx context.Context) (r passResult, err error) {
	start := time.Now()
	if !w.tracker.isCurrent() {
		w.startTracking()
	}

	// The Destination hashes and encodes files while the scan reads the next ones.
	queue := workqueue.New(func(c queuedCall) error { return w.send(c.call, c.data) })
	s := &scan{last: w.sent, tracker: w.tracker}
	w.sent = nil
	scanned, scanErr := w.scan(ctx, s, func(c call, data []byte) error {
		r.sent += int64(len(data))
		return queue.Add(queuedCall{c, queue.Keep(data)}, len(data))
	})
	r.took = time.Since(start) - s.waited
	if err := queue.Close(); err != nil {
		return r, err
	}
	if scanErr != nil {
		w.partial = s.last.withStart(s.entries)
		return r, scanErr
	}

	w.sent = scanned
	if w.tracker != nil && !w.tracker.walked {
		w.tracker.endWalk(w.sent)
		r.walked = true
	}

	r.changed = s.dirty
	r.read = s.read.Load()
	return r, nil
}

// startTracking replaces the tracker, if the tree is known to be large.
func (w *capturer) startTracking() {
	w.untrackable = w.untrackable || w.tracker != nil && w.tracker.Failed()
	w.stopTracking()

	isLarge := w.sent != nil && len(w.sent.entries) >= minTracked
	if isLarge && !w.untrackable {
		w.tracker = newTracker()
	}
}

func (w *capturer) stopTracking() {
	if w.tracker != nil {
		w.tracker.Close()
		w.tracker = nil
	}
}

func (w *capturer) hold(ctx context.Context, to *spool) (err error) {
	w.heldCalls = nil
	w.held = w.sent
	if w.tracker.isCurrent() {
		w.held, err = w.scan(ctx, &scan{last: w.held, frozen: true, tracker: w.tracker}, w.spooler(to))
		if err != nil || !w.tracker.stale {
			return err
		}
	}
	w.held, err = w.scan(ctx, &scan{last: w.held, frozen: true}, w.spooler(to))
	return err
}

// spooler returns a function that delays a call until release.
func (w *capturer) spooler(to *spool) func(call, []byte) error {
	return func(c call, data []byte) error {
		if to.size+len(data) > to.limit {
			if err := w.store.checkSpace(int64(len(data))); errors.Is(err, ErrFull) {
				return fmt.Errorf("%w (more than %d MiB)", ErrNoScratch, to.size>>20)
			} else if err != nil {
				return err
			}
		}
		w.heldCalls = append(w.heldCalls, c)
		return to.put(data)
	}
}

func (w *capturer) release(ctx context.Context, from *spool) error {
	calls := w.heldCalls
	held := w.held
	w.sent = nil
	w.held = nil
	w.heldCalls = nil
	err := from.each(func(data []byte) error {
		c := calls[0]
		calls = calls[1:]
		return cmp.Or(context.Cause(ctx), w.send(c, data))
	})
	if err == nil {
		w.sent = held
	}
	return err
}

// scan runs a scan of the volume, and passes what differs from s.last to emit.
func (w *capturer) scan(ctx context.Context, s *scan, emit func(call, []byte) error) (*index, error) {
	out := &callSink{scan: s, emit: emit}
	s.remote = s.last
	s.tree = w.tree
	s.dst = out
	s.ordered = true

	dir := filepath.Join(w.at.Dir, dataDir)
	name := "volume " + w.ident.ID
	if w.tree != nil {
		dir = pathAt(int(w.tree.Dir.Fd()), "")
		name = w.tree.Dir.Name()
	}

	x, err := s.run(ctx, dir)
	if out.err != nil {
		return nil, out.err
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return x, nil
}

// A callSink turns the output of a scan into calls.
type callSink struct {
	scan *scan
	emit func(call, []byte) error
	err  error
}

// errStopped hides an error of the Destination from the scan, which could mistake it for the
// disappearance of a file.
var errStopped = errors.New("the destination failed")

func (c *callSink) call(what call, data []byte) error {
	if c.err == nil {
		c.err = c.emit(what, data)
	}
	if c.err != nil {
		return errStopped
	}
	return nil
}

func (c *callSink) file(_ string, _ int64, fresh bool) error {
	f := c.scan.reading.file()
	f.sums = nil // the scan is still writing them
	return c.call(call{begin: &f, fresh: fresh}, nil)
}

func (c *callSink) data(offset int64, b []byte) error {
	size := blockSize(c.scan.reading.size)
	for block := range slices.Chunk(b, int(size)) {
		if err := c.call(call{index: int(offset / size)}, block); err != nil {
			return err
		}
		offset += size
	}
	return nil
}

func (*callSink) zero(_, _ int64) error { return nil }
