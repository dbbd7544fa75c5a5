package clusterbackup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/internal/backup/s3bucket"
)

// collect deletes the packs that no backup needs, and returns their size. It reads the backups that
// known has no valid summary of.
//
// It takes no lock, and is safe against concurrent backups because of the order of the steps:
//
//	collect                            a backup
//	1. deletes the indexes             1. writes packs.txt
//	2. reads every packs.txt           2. checks that its packs have indexes
//	3. deletes the unlisted packs      3. writes its record
//
// Either collect sees the backup's list, or the backup sees that an index is missing, and fails.
// Restores need no index, so collect can stop after any step.
func collect(ctx context.Context, store Store, l *listing, known *catalog, now time.Time) (int64, error) {
	if len(l.sets) == 0 {
		return 0, nil
	}
	c := &collector{store: store, known: known, now: now, read: map[string]bool{}, needed: map[string]bool{}, usedSets: map[string]bool{}}
	c.markKnown(l)
	if err := c.mark(ctx, l); err != nil {
		return 0, err
	}
	garbage := c.garbage(l)
	if len(garbage) == 0 {
		return 0, nil
	}
	if err := c.remove(ctx, garbage, func(f setEntry) bool { return f.name == setFile || strings.HasSuffix(f.name, indexSuffix) }); err != nil {
		return c.freed.Load(), err
	}
	again, err := scan(ctx, store)
	if err == nil {
		err = c.mark(ctx, again)
	}
	if err != nil {
		return c.freed.Load(), err
	}
	unneeded := func(f setEntry) bool {
		_, indexed := again.sets[f.set][f.pack()+indexSuffix] // by a backup that was writing the pack
		_, exists := again.sets[f.set][f.name]
		return exists && f.name != setFile && !indexed && !c.needed[f.pack()]
	}
	err = c.remove(ctx, garbage, unneeded)
	return c.freed.Load(), err
}

type collector struct {
	store Store
	known *catalog
	now   time.Time
	freed atomic.Int64

	mu       sync.Mutex
	read     map[string]bool // the backups whose packs are in needed
	needed   map[string]bool // by pack name
	usedSets map[string]bool
}

// A setEntry is a file in the directory of a set.
type setEntry struct {
	set, name string
	size      int64
}

func (f setEntry) pack() string {
	name, _, _ := strings.Cut(f.name, ".")
	return name
}

// markKnown adds the packs that the summarized backups need.
func (c *collector) markKnown(l *listing) {
	for id, s := range c.known.backups {
		if !s.Invalid && !l.backups[id].removed {
			c.read[id] = true
			c.usedSets[s.Set] = true
		}
	}
	for _, p := range c.known.needed(func(s *summary) bool { return c.read[s.ID] }) {
		c.needed[p.Name] = true
	}
}

// setOf returns the set of a backup, or "".
func (c *collector) setOf(b *Listed) string {
	if b.Record != nil && b.Record.Packs != nil {
		return b.Record.Packs.Set
	}
	if s := c.known.backups[b.ID]; s != nil {
		return s.Set
	}
	return ""
}

// mark adds the packs that the backups in l need. It fails if it cannot determine them.
func (c *collector) mark(ctx context.Context, l *listing) error {
	backups := slices.DeleteFunc(l.sorted(), func(b *Listed) bool { return b.removed || c.read[b.ID] })
	for _, b := range backups {
		if b.Running(c.now) {
			return fmt.Errorf("backup %s %w", b.ID, ErrRunning)
		}
	}
	return forEach(ctx, backups, func(ctx context.Context, b *Listed) error {
		packs, err := neededBy(ctx, c.store, b)
		if err != nil {
			return fmt.Errorf("find the packs that backup %s needs: %w", b.ID, err)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.read[b.ID] = b.Record != nil
		if b.Record != nil && b.Record.Packs != nil {
			c.usedSets[b.Record.Packs.Set] = true
		}
		for _, p := range packs {
			c.needed[p.name] = true
		}
		return nil
	})
}

// neededBy returns the packs that a backup lists, even if the backup is unfinished or damaged.
func neededBy(ctx context.Context, store Store, b *Listed) ([]packUse, error) {
	if b.Record == nil && b.Err == nil {
		if err := b.load(ctx, store); err != nil {
			return nil, err
		}
	}
	if b.Record != nil {
		return readPackList(ctx, store, b.Record)
	}
	if errors.Is(b.Err, errNewerFormat) {
		return nil, b.Err
	}
	data, err := readMetadata(ctx, store, b.ID+"/"+packsFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return parsePackList(data)
}

// garbage returns the files that no backup needs. The packs that were written after a set's newest
// backup are not garbage for a week, because an interrupted backup resumes from them.
func (c *collector) garbage(l *listing) (garbage []setEntry) {
	newest := map[string]time.Time{}
	for _, b := range l.backups {
		if set := c.setOf(b); b.modified.After(newest[set]) {
			newest[set] = b.modified
		}
	}
	for set, files := range l.sets {
		kept := map[string]bool{}
		for name, e := range files {
			pack := setEntry{name: name}.pack()
			if c.needed[pack] || e.Modified.After(newest[set]) && c.now.Sub(e.Modified) < abandonedAfter && !strings.HasSuffix(name, damagedSuffix) {
				kept[pack] = true
			}
		}
		kept[setFile] = len(kept) > 0 || c.usedSets[set]
		for _, name := range slices.Sorted(maps.Keys(files)) {
			f := setEntry{set: set, name: name, size: files[name].Size}
			// A name that starts with a dot is the temporary file of a Dir.
			if ours := name == setFile || f.pack() == "" || packPattern.MatchString(f.pack()); ours && !kept[f.pack()] {
				garbage = append(garbage, f)
			}
		}
	}
	return garbage
}

// remove deletes the files that match, except those that Object Lock still protects.
func (c *collector) remove(ctx context.Context, files []setEntry, match func(setEntry) bool) error {
	return forEachSmall(ctx, c.store, files, func(ctx context.Context, f setEntry) error {
		if !match(f) {
			return nil
		}
		switch err := c.store.Remove(ctx, packPath(f.set, f.name)); {
		case err == nil:
			c.freed.Add(f.size)
		case !errors.Is(err, s3bucket.ErrLocked):
			return err
		}
		return nil
	})
}
