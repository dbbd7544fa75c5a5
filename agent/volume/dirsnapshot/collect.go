package dirsnapshot

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/volume/dirsnapshot/packs"
	"github.com/skein-dev/skein/internal/backup/blocks"
)

const lossDamage = "the node's store of snapshots was damaged"

// The callers of the methods in this file have locked the namespace of the tree, except for suspect.

// tidy deletes the unneeded blocks of a tree that no job has open, or the whole tree.
func (s *Service) tidy(ctx context.Context, key string, tight bool, pace func()) error {
	if s.records.read().latestIndex(key) == nil {
		return s.removeTree(key)
	}

	store, err := s.openPacks(key)
	if err != nil {
		return err
	}
	defer store.Close()
	return s.collect(ctx, key, store, tight, pace)
}

func (s *Service) removeTree(key string) error {
	s.step("remove a tree")
	if err := os.RemoveAll(s.treeDir(key)); err != nil {
		return err
	}
	return s.records.update(func(c *catalog) { delete(c.Trees, key) })
}

// collect deletes the blocks that neither the base nor a snapshot needs.
func (s *Service) collect(ctx context.Context, key string, store *packs.Store, tight bool, pace func()) error {
	if err := store.Flush(); err != nil {
		return err
	}
	before := s.records.read()
	needed, damaged, err := mark(ctx, before, key, store, pace)
	if err != nil {
		return err
	}
	if len(damaged) > 0 {
		if err := s.recordDamage(key, damaged); err != nil {
			return err
		}
	}

	isNeeded := func(id blocks.ID) bool { return needed.Find(id) != nil }
	err = store.Collect(ctx, packs.Collection{Needed: isNeeded, Tight: tight, Pace: pace})
	if errors.Is(err, packs.ErrDamaged) {
		return s.suspect(key)
	}
	if err != nil {
		return err
	}

	return s.records.update(func(c *catalog) {
		isCurrent := len(c.membersIn(key)) == len(before.membersIn(key)) // Sync needs no lock
		if t := c.Trees[key]; t != nil && isCurrent {
			t.Garbage = false
		}
	})
}

// mark returns the blocks that a catalog needs in a tree, and the indexes that are not whole.
func mark(ctx context.Context, c *catalog, key string, store *packs.Store, pace func()) (*blocks.Index[struct{}], map[string]bool, error) {
	streams := []packs.Stream{c.latestIndex(key)}
	for _, m := range c.membersIn(key) {
		streams = append(append(streams, m.Index), m.Later...)
	}

	needed := &blocks.Index[struct{}]{}
	need := func(id blocks.ID) {
		if needed.Find(id) == nil {
			needed.Add(id, struct{}{})
		}
	}
	seen := map[string]bool{"": true}
	damaged := map[string]bool{}
	for _, stream := range streams {
		if seen[string(stream)] {
			continue
		}
		seen[string(stream)] = true
		pace()
		if ctx.Err() != nil {
			return nil, nil, context.Cause(ctx)
		}

		index, err := readIndex(store, stream, need)
		if errors.Is(err, packs.ErrDamaged) {
			damaged[string(stream)] = true
			continue
		}
		if err != nil {
			return nil, nil, err
		}

		for f := range index.Contents() {
			for id := range blocksOf(&f) {
				need(id)
			}
		}
		if len(incompleteFiles(store, index)) > 0 {
			damaged[string(stream)] = true
		}
	}
	return needed, damaged, nil
}

// recordDamage removes the members that are not whole. A revert keeps its own, because it may not need the
// missing blocks.
func (s *Service) recordDamage(key string, damaged map[string]bool) error {
	return s.records.update(func(c *catalog) {
		for _, taken := range slices.DeleteFunc(slices.Clone(c.Snapshots), c.isProtected) {
			for _, m := range taken.Members {
				if m.Tree == key && damaged[string(m.Index)] {
					c.lose(taken, m, lossDamage)
				}
			}
		}
	})
}

// suspect has Run verify a tree soon.
func (s *Service) suspect(key string) error {
	defer s.notify()
	return s.records.update(func(c *catalog) {
		if t := c.Trees[key]; t != nil {
			t.Verified = time.Time{}
		}
	})
}

// scrub reads all blocks, and deletes the damaged ones. The next read then stores their files again.
func scrub(ctx context.Context, store *packs.Store, pace func()) error {
	all := func(blocks.ID) bool { return true }
	return store.Collect(ctx, packs.Collection{Needed: all, Verify: true, Pace: pace})
}

// verify scrubs a tree, and records the snapshots that are no longer whole.
func (s *Service) verify(ctx context.Context, key string, store *packs.Store, pace func()) error {
	if err := scrub(ctx, store, pace); err != nil {
		return err
	}
	_, damaged, err := mark(ctx, s.records.read(), key, store, pace)
	if err != nil {
		return err
	}
	if err := s.recordDamage(key, damaged); err != nil {
		return err
	}

	return s.records.update(func(c *catalog) {
		if t := c.Trees[key]; t != nil {
			t.Verified = s.cfg.Now()
		}
	})
}
