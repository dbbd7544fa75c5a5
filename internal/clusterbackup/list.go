package clusterbackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
)

// ErrIncomplete reports a backup without a record: it was interrupted, or is still being written.
var ErrIncomplete = errors.New("it was interrupted or is still being written")

// Listed describes a backup found in a Store.
type Listed struct {
	ID     string
	Record *Record // nil if it is missing or invalid
	// Err is nil if the backup is complete and all of its files exist with the right size.
	Err error

	files    map[string]int64 // sizes by file name
	modified time.Time        // modification time of the newest file
}

// List returns the backups in a store, newest first, including incomplete and damaged ones.
func List(ctx context.Context, store Store) ([]*Listed, error) {
	entries, err := store.List(ctx)
	if err != nil {
		return nil, err
	}
	byID := map[string]*Listed{}
	for _, e := range entries {
		id, name, ok := strings.Cut(e.Name, "/")
		if !ok || !IsID(id) || name == "" || strings.Contains(name, "/") {
			continue
		}
		b := byID[id]
		if b == nil {
			b = &Listed{ID: id, files: map[string]int64{}}
			byID[id] = b
		}
		b.files[name] = e.Size
		if e.Modified.After(b.modified) {
			b.modified = e.Modified
		}
	}
	for _, b := range byID {
		if err := b.load(ctx, store); err != nil {
			return nil, err
		}
	}
	return slices.SortedFunc(maps.Values(byID), newestFirst), nil
}

func newestFirst(a, b *Listed) int {
	second := func(l *Listed) string { return l.ID[:strings.LastIndexByte(l.ID, '-')] }
	started := func(l *Listed) time.Time {
		if l.Record == nil {
			return l.modified
		}
		return l.Record.Time
	}
	return cmp.Or(strings.Compare(second(b), second(a)), started(b).Compare(started(a)), strings.Compare(b.ID, a.ID))
}

// load sets b.Record and b.Err. It returns an error only if the store fails; problems with the
// backup itself go in b.Err.
func (b *Listed) load(ctx context.Context, store Store) error {
	if _, ok := b.files[recordFile]; !ok {
		b.Err = fmt.Errorf("backup %s is incomplete: %w", b.ID, ErrIncomplete)
		return nil
	}
	r, err := store.Open(ctx, b.ID+"/"+recordFile)
	if err != nil {
		return err
	}
	defer r.Close()
	data, err := io.ReadAll(io.LimitReader(r, maxMetadata))
	if err != nil {
		return err
	}
	if b.Record, b.Err = parseRecord(b.ID, data); b.Record != nil {
		b.Err = b.checkSizes()
	}
	return nil
}

func (b *Listed) checkSizes() error {
	for _, f := range b.Record.Files {
		switch size, ok := b.files[f.Name]; {
		case !ok:
			return damaged(b.ID, "%s is missing", f.Name)
		case size != f.Size:
			return damaged(b.ID, "%s has %d bytes instead of %d", f.Name, size, f.Size)
		}
	}
	return nil
}

// abandonedAfter is how long an incomplete backup must be unchanged before it is removed.
const abandonedAfter = 7 * 24 * time.Hour

// Prune removes old backups and returns their IDs. latest is the ID of the newest backup. Prune
// removes backups of the same cluster and schedule that are older than that backup by more than
// keep. It also removes incomplete backups that were abandoned. It removes nothing unless the
// newest backup is intact.
//
// Ages come from the store's clock, so a node with a wrong clock cannot expire backups early.
func Prune(ctx context.Context, store Store, latest string, keep time.Duration) (removed []string, err error) {
	all, err := List(ctx, store)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(all, func(b *Listed) bool { return b.ID == latest })
	if i < 0 {
		return nil, fmt.Errorf("backup %s is not listed", latest)
	}
	newest := all[i]
	if newest.Err != nil {
		return nil, newest.Err
	}
	var errs []error
	for _, b := range all {
		age := newest.modified.Sub(b.modified)
		expired := b.Record != nil && b.Record.Schedule != "" && b.Record.Schedule == newest.Record.Schedule &&
			b.Record.Cluster == newest.Record.Cluster && age > keep
		abandoned := errors.Is(b.Err, ErrIncomplete) && age > abandonedAfter
		if b == newest || !expired && !abandoned {
			continue
		}
		if err := b.remove(ctx, store); err != nil {
			errs = append(errs, fmt.Errorf("remove backup %s: %w", b.ID, err))
			continue
		}
		removed = append(removed, b.ID)
	}
	return removed, cmp.Or(errs...)
}

// remove deletes the record first, so that a partly removed backup counts as incomplete.
func (b *Listed) remove(ctx context.Context, store Store) error {
	if b.Record != nil {
		if err := store.Remove(ctx, b.ID+"/"+recordFile); err != nil {
			return err
		}
	}
	for name := range b.files {
		if name == recordFile {
			continue
		}
		if err := store.Remove(ctx, b.ID+"/"+name); err != nil {
			return err
		}
	}
	return nil
}
