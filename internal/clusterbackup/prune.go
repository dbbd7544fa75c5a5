package clusterbackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// abandonedAfter is how long an incomplete backup must be unchanged before it is removed.
const abandonedAfter = 7 * 24 * time.Hour

// Prune removes old backups and returns their IDs. latest is the ID of the newest backup. Prune
// removes backups of the same cluster and schedule that are older than that backup by more than
// keep. It also removes incomplete backups that were abandoned, and packs that no backup needs. It
// removes nothing unless the newest backup is intact.
//
// Ages come from the store's clock, so a node with a wrong clock cannot expire backups early.
func Prune(ctx context.Context, store Store, latest string, keep time.Duration) (removed []string, err error) {
	l, err := scanRecords(ctx, store)
	if err != nil {
		return nil, err
	}
	newest := l.backups[latest]
	if newest == nil {
		return nil, fmt.Errorf("backup %s is not listed", latest)
	}
	if err := l.checkPacks(ctx, store, newest); err != nil || newest.Err != nil {
		return nil, cmp.Or(err, newest.Err)
	}
	var errs []error
	for _, b := range l.sorted() {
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
	if _, err := collect(ctx, store, l, newest.modified); !errors.Is(err, ErrRunning) {
		errs = append(errs, err)
	}
	return removed, cmp.Or(errs...)
}

// ErrRunning reports that a backup is being written.
var ErrRunning = errors.New("is being written, or was interrupted less than 15 minutes ago")

// Remove removes backups, and then the packs that no other backup needs. It calls removed after
// each backup, and returns the size of the packs that it deleted. now should agree with the store's
// clock. While another backup is being written, the packs remain and the error matches ErrRunning.
func Remove(ctx context.Context, store Store, ids []string, now time.Time, removed func(*Listed)) (freed int64, err error) {
	l, err := scanRecords(ctx, store)
	if err != nil {
		return 0, err
	}
	for _, id := range ids {
		switch b := l.backups[id]; {
		case b == nil:
			return 0, fmt.Errorf("backup %s is not listed", id)
		case errors.Is(b.Err, errNewerFormat):
			return 0, b.Err
		}
	}
	for _, id := range slices.Compact(slices.Sorted(slices.Values(ids))) {
		if err := l.backups[id].remove(ctx, store); err != nil {
			return 0, fmt.Errorf("remove backup %s: %w", id, err)
		}
		removed(l.backups[id])
	}
	return collect(ctx, store, l, now)
}

// remove deletes the record first, so that a partly removed backup counts as incomplete.
func (b *Listed) remove(ctx context.Context, store Store) error {
	names := []string{recordFile, packsFile}
	for name := range b.files {
		if name != recordFile && name != packsFile {
			names = append(names, name)
		}
	}
	for _, name := range names {
		if _, ok := b.files[name]; !ok {
			continue
		}
		if err := store.Remove(ctx, b.ID+"/"+name); err != nil {
			return err
		}
	}
	b.removed = true
	return nil
}
