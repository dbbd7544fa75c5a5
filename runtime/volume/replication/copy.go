package replication

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/xattr"
)

// ErrChanged means that a process wrote to the source of a Copy during its last pass.
var ErrChanged = errors.New("a process changed the files while they were copied")

const (
	// CatchUp returns after a pass that wrote at most caughtUpBytes, or after maxCatchUpPasses.
	caughtUpBytes    = 64 << 20
	maxCatchUpPasses = 5
)

// A Copy brings a directory up to date with another one on the same host, in passes. Unlike a replica, the
// destination is changed in place, so it is a state of the source only after Finish.
//
// After an error, the next pass reads the destination again. Only Read may be called concurrently.
type Copy struct {
	// BeforeWrite, if not nil, is called before each write of file content. Its error ends the pass.
	BeforeWrite func(bytes int64) error
	// Changed, if not nil, is called for each range of a file in the destination that is written, cut off or
	// deleted. The range may extend beyond the file. Calls do not overlap.
	Changed func(path string, from, to int64)

	from *os.File
	to   string

	source  *index // as last scanned
	written *index // the state of the destination; nil if it is unknown
	pass    atomic.Pointer[scan]
}

// NewCopy returns a Copy into an existing directory, which may have the files of an earlier Copy. The source
// may be renamed at any time.
func NewCopy(from *os.File, to string) *Copy { return &Copy{from: from, to: to} }

// CatchUp copies the files while they are in use, until little is left. It may be repeated.
func (c *Copy) CatchUp(ctx context.Context) error {
	for range maxCatchUpPasses {
		isFirst := c.written == nil // the files have had the longest time to change
		written, err := c.run(ctx, false)
		if err != nil {
			return err
		}
		if !isFirst && written <= caughtUpBytes {
			break
		}
	}
	return nil
}

// Finish copies the last changes after the writers have stopped. The destination is then durable.
func (c *Copy) Finish(ctx context.Context) error {
	if _, err := c.run(ctx, true); err != nil {
		return err
	}
	return c.checkUnchanged(ctx)
}

// Read returns the bytes that the running pass, or else the last one, has read from the source.
func (c *Copy) Read() int64 {
	if s := c.pass.Load(); s != nil {
		return s.read.Load()
	}
	return 0
}

// Size returns the size of the files and the number of entries after a pass that has succeeded.
func (c *Copy) Size() (bytes, entries int64) { return c.written.size() }

// Warning describes the extended attributes that the destination could not store, or is empty.
func (c *Copy) Warning() string { return c.written.droppedWarning() }

func (c *Copy) scan(ctx context.Context, s *scan) (*index, error) {
	s.tree = &Tree{Dir: c.from}
	return s.run(ctx, pathAt(int(c.from.Fd()), ""))
}

// run makes one pass, and returns the bytes that it has written.
func (c *Copy) run(ctx context.Context, frozen bool) (written int64, err error) {
	base := c.written
	c.written = nil
	if base == nil {
		base, err = (&scan{}).run(ctx, c.to)
		if err != nil {
			return 0, err
		}
	}

	t, err := openTree(c.to, func(string) {})
	if err != nil {
		return 0, err
	}
	defer t.close()

	out := &copySink{build: newBuild(base, t), before: c.BeforeWrite, changed: c.Changed}
	if out.changed == nil {
		out.changed = func(string, int64, int64) {}
	}
	s := &scan{last: c.source, remote: base, dst: out, frozen: frozen}
	c.pass.Store(s)
	source, err := c.scan(ctx, s)
	if out.err != nil {
		return 0, out.err
	}
	if err != nil {
		return 0, err
	}

	c.source = source.withoutDanglingLinks()
	c.written, err = out.apply(c.source)
	return out.written, err
}

// checkUnchanged reads only the files whose stamps differ from those of the last pass.
func (c *Copy) checkUnchanged(ctx context.Context) error {
	entries := slices.Clone(c.source.entries)
	for i, e := range entries {
		if !e.trusted {
			trusted := *e
			trusted.trusted = true
			entries[i] = &trusted
		}
	}

	s := &scan{last: newIndex(entries), frozen: true}
	if _, err := c.scan(ctx, s); err != nil {
		return err
	}
	if s.changed {
		return ErrChanged
	}
	return nil
}

// withoutDanglingLinks omits the hard links whose first name was deleted during the scan.
func (x *index) withoutDanglingLinks() *index {
	dangles := func(e *entry) bool { return e.link != "" && !x.get(e.link).regular() }
	if !slices.ContainsFunc(x.entries, dangles) {
		return x
	}
	return newIndex(slices.DeleteFunc(slices.Clone(x.entries), dangles))
}

// checkEssentialAttributes fails if the destination has dropped an attribute that a program depends on.
func (x *index) checkEssentialAttributes() error {
	for _, e := range x.entries {
		if e.dropped == 0 {
			continue
		}
		for i, a := range decodeAttributes(e.xattrs) {
			if e.dropped&attrBit(i) != 0 && xattr.Essential(a.Name) {
				return fmt.Errorf("the destination cannot store extended attribute %q of %s", a.Name, disk.QuotePath(e.path))
			}
		}
	}
	return nil
}

// A copySink writes the output of a scan to the destination of a Copy.
type copySink struct {
	build   *build
	before  func(bytes int64) error // may be nil
	changed func(path string, from, to int64)
	written int64
	err     error // see errStopped
}

func (c *copySink) write(bytes int64, do func() error) error {
	if c.err == nil && c.before != nil {
		c.err = c.before(bytes)
	}
	if c.err == nil {
		c.err = do()
	}
	if c.err != nil {
		return errStopped
	}

	c.written += bytes
	return nil
}

func (c *copySink) file(path string, size int64, fresh bool) error {
	var kept int64
	if old := c.build.base.get(path); !fresh && old.regular() {
		kept = min(size, old.size)
	}
	c.changed(path, kept, math.MaxInt64)

	return c.write(0, func() error { return c.build.file(path, size, fresh) })
}

func (c *copySink) data(offset int64, b []byte) error {
	c.changed(c.build.path, offset, offset+int64(len(b)))
	return c.write(int64(len(b)), func() error { return c.build.data(offset, b) })
}

func (c *copySink) zero(offset, n int64) error {
	c.changed(c.build.path, offset, offset+n)
	return c.write(0, func() error { return c.build.zero(offset, n) })
}

// apply gives the destination the names and the metadata of source, syncs it, and returns its index.
func (c *copySink) apply(source *index) (*index, error) {
	b := c.build
	if err := changesTo(source, b.base, b.changes); err != nil {
		return nil, err
	}

	target := b.index()
	touched := b.touched(target)
	if err := b.applyIndex(target, touched); err != nil {
		return nil, err
	}
	if err := target.checkEssentialAttributes(); err != nil {
		return nil, err
	}

	for path := range b.deleted {
		c.changed(path, 0, math.MaxInt64)
	}
	for path := range touched {
		if !target.get(path).regular() {
			c.changed(path, 0, math.MaxInt64)
		}
	}

	dir, err := os.Open(b.tree.dir)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	if err := unix.Syncfs(int(dir.Fd())); err != nil {
		return nil, fmt.Errorf("sync file system: %w", err)
	}
	return target, nil
}
