package dirsnapshot

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/agent/volume/dirsnapshot/packs"
	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

const (
	// maxUsed is the percentage of its disk below which the store stays.
	maxUsed = 80
	// maxUsedToRecover applies once the leader has committed to a revert, whose project is down until it ends.
	maxUsedToRecover = 98

	// checkInterval is the number of bytes after which the free space is read again.
	checkInterval = 4 << 20
	// lockTimeout is how long an eviction waits for a namespace that is in use.
	lockTimeout = time.Second
)

var lossFullDisk = fmt.Sprintf("the node's disk was %d%% full", maxUsed)

// room returns the bytes that the store can add until a percentage of its disk is in use. It may be negative.
func (s *Service) room(percent int64) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(s.cfg.Dir, &st); err != nil {
		return 0, &fs.PathError{Op: "statfs", Path: s.cfg.Dir, Err: err}
	}
	used, total := disk.InUse(&st)
	return int64(total)/100*percent - int64(used), nil
}

func (j *job) noRoom() *refusal {
	return &refusal{text: fmt.Sprintf("a snapshot would fill the disk of skein's data directory beyond %d%%", j.maxUsed)}
}

var errNeedsEviction = &refusal{text: "a snapshot needs the space of older ones", needsEviction: true}

// reserve precedes each block that is added to the store.
func (r *reader) reserve(bytes int64) error {
	j := r.job
	if j.budget < bytes {
		free, err := r.makeRoom(bytes)
		if err != nil {
			return err
		}
		j.budget = min(free, checkInterval)
	}
	j.budget -= bytes
	return nil
}

// makeRoom returns the room, which is at least bytes.
func (r *reader) makeRoom(bytes int64) (int64, error) {
	j := r.job
	for _, other := range j.readers { // their buffers count too
		if other.store != nil && j.isShort(bytes+checkInterval) {
			_ = other.store.Flush() // its next write fails too
		}
	}
	if j.isShort(bytes) {
		if err := r.estimate(bytes); err != nil {
			return 0, err
		}
		if !j.evicts {
			return 0, errNeedsEviction
		}
		if err := j.yield(j.ctx, j, func() bool { return j.isShort(bytes) }); err != nil {
			return 0, err
		}
	}

	free, err := j.room(j.maxUsed)
	if err == nil && free < bytes {
		return 0, j.noRoom()
	}
	return free, err
}

func (j *job) isShort(bytes int64) bool {
	free, err := j.room(j.maxUsed)
	return err == nil && free < bytes
}

// estimate returns a refusal if the rest of a directory cannot fit, so that no snapshot yields for nothing.
// The directory needs at least atLeast bytes.
func (r *reader) estimate(atLeast int64) error {
	if r.isEstimated {
		return nil
	}
	j := r.job
	if j.ctx.Err() != nil {
		return context.Cause(j.ctx)
	}
	size, err := r.measure()
	if err != nil {
		return err
	}

	needed := size - r.received
	if r.since != nil {
		needed -= dataSize(r.since)
	}
	needed = max(needed, atLeast)
	free, err := j.room(j.maxUsed)
	switch {
	case err != nil || needed <= free:
		return err
	case needed > free+j.evictable():
		return j.noRoom()
	case !j.evicts:
		return errNeedsEviction
	}
	r.isEstimated = true
	return nil
}

// evictable estimates the space that the store can free for a job.
func (j *job) evictable() (bytes int64) {
	c := j.records.read()
	for key, t := range c.Trees {
		size := packs.Size(j.treeDir(key))
		r := find(j.readers, func(r *reader) bool { return r.Tree == key })
		switch {
		case r != nil && r.store != nil:
			bytes += max(0, size-j.retained(c, key, r.since)-r.store.Added())
		case r == nil && (t.Namespace == j.namespace || !c.isReverting(t.Namespace)):
			bytes += max(0, size-j.retained(c, key, nil))
		}
	}
	return bytes
}

// mayEvict reports whether a snapshot yields to the job. A revert that has stopped halfway displaces even a pinned
// one, because its project is down.
func (j *job) mayEvict(s *snapshot) bool { return !s.Pinned || j.maxUsed == maxUsedToRecover }

// retained returns the space that the job cannot free in a tree. since may be nil. Damage counts as free, because
// the next verification deletes it.
func (j *job) retained(c *catalog, key string, since *replication.Baseline) (bytes int64) {
	store, err := j.openPacks(key)
	if err != nil {
		return packs.Size(j.treeDir(key))
	}
	defer store.Close()

	var seen blocks.Index[struct{}]
	add := func(index *replication.Baseline) {
		for f := range index.Contents() {
			for id := range blocksOf(&f) {
				if seen.Find(id) == nil {
					seen.Add(id, struct{}{})
					bytes += store.Stored(id)
				}
			}
		}
	}

	if since != nil {
		add(since)
	}
	for _, s := range slices.DeleteFunc(slices.Clone(c.Snapshots), j.mayEvict) {
		for _, m := range s.Members {
			if m.Tree != key || !m.isSaved() {
				continue
			}
			if index, err := readIndex(store, m.Index, nil); err == nil {
				add(index)
			}
		}
	}
	return bytes
}

// An eviction frees space in the order of what is missed least: garbage, bases without snapshots, the oldest
// snapshots, the other bases, and the pinned snapshots.
type eviction struct {
	*Service
	ctx       context.Context
	job       *job            // whose namespace is locked, and whose bases remain; may be nil
	collected map[string]bool // the trees that have had no garbage added since their collection
	busy      map[string]bool // namespaces
}

// yield frees space while isShort reports true, or until nothing is left to delete. j may be nil.
func (s *Service) yield(ctx context.Context, j *job, isShort func() bool) error {
	e := &eviction{Service: s, ctx: ctx, job: j, collected: map[string]bool{}, busy: map[string]bool{}}
	for isShort() && ctx.Err() == nil {
		namespace, free := e.next()
		if free == nil {
			return nil
		}
		if err := e.locked(namespace, free); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// next returns the next step, or nil.
func (e *eviction) next() (namespace string, free func() error) {
	c := e.records.read()
	keys := slices.DeleteFunc(slices.Sorted(maps.Keys(c.Trees)), func(key string) bool { return e.busy[c.Trees[key].Namespace] })
	for _, key := range keys {
		if !e.collected[key] {
			return c.Trees[key].Namespace, func() error { return e.collectTree(key) }
		}
	}

	for _, pinned := range []bool{false, true} {
		for _, key := range keys {
			isSpare := pinned || len(c.membersIn(key)) == 0
			if c.Trees[key].Base != nil && isSpare && e.readerOf(key) == nil {
				return c.Trees[key].Namespace, func() error { return e.dropBase(key) }
			}
		}
		if s := find(c.Snapshots, func(s *snapshot) bool { return s.Pinned == pinned && e.canEvict(c, s) }); s != nil {
			return s.Namespace, func() error { return e.evict(s.ID) }
		}
	}
	return "", nil
}

func (e *eviction) canEvict(c *catalog, s *snapshot) bool {
	if e.job != nil && !e.job.mayEvict(s) {
		return false
	}
	return !c.isProtected(s) && !e.busy[s.Namespace] && slices.ContainsFunc(s.Members, (*member).isSaved)
}

func (e *eviction) readerOf(key string) *reader {
	if e.job == nil {
		return nil
	}
	return find(e.job.readers, func(r *reader) bool { return r.Tree == key })
}

// locked calls work unless another request is using the namespace.
func (e *eviction) locked(namespace string, work func() error) error {
	if e.job != nil && e.job.namespace == namespace {
		return work()
	}

	ctx, cancel := context.WithTimeout(e.ctx, lockTimeout)
	defer cancel()
	unlock, err := e.namespaces.Lock(ctx, []string{namespace})
	if err != nil {
		e.busy[namespace] = true
		return context.Cause(e.ctx)
	}
	defer unlock()

	e.closeSession(namespace)
	return work()
}

func (e *eviction) collectTree(key string) error {
	e.collected[key] = true
	var err error
	if r := e.readerOf(key); r == nil {
		err = e.tidy(e.ctx, key, true, func() {})
	} else if err = r.openStore(); err == nil {
		err = e.collect(e.ctx, key, r.store, true, func() {})
	}

	if isNoSpace(err) { // it has deleted the packs that it did not have to copy
		return nil
	}
	return err
}

func (e *eviction) dropBase(key string) error {
	delete(e.collected, key)
	return e.records.update(func(c *catalog) {
		if t := c.Trees[key]; t != nil {
			t.dropBase()
		}
	})
}

func (e *eviction) evict(id string) error {
	return e.records.update(func(c *catalog) {
		s := c.snapshot(id)
		if s == nil || c.isProtected(s) {
			return
		}
		for _, m := range s.Members {
			delete(e.collected, m.Tree)
			c.lose(s, m, lossFullDisk)
		}
	})
}
