package clusterbackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// abandonedAfter is how long an unfinished backup must be unchanged before it is removed.
const abandonedAfter = 7 * 24 * time.Hour

// catchUp is the number of older backups that one Prune adds to the catalog.
const catchUp = 6

// Pruned is the outcome of Prune.
type Pruned struct {
	Removed []string // IDs
	Damaged int      // the number of the schedule's remaining backups that are known to be damaged
}

// Prune removes the backups that keep does not retain. latest is the ID of the newest backup, and
// only backups of the same cluster and schedule expire. Prune also removes unfinished backups that
// were abandoned, and packs that no backup needs. It removes nothing unless the newest backup is
// intact. It returns a result together with an error if only some steps have failed.
//
// It reads the backups that were created since the last Prune, and a few older ones if the catalog
// lacks them. A backup that has not been read does not expire, and keeps all packs.
func Prune(ctx context.Context, store Store, latest string, keep Retention) (*Pruned, error) {
	l, err := scan(ctx, store)
	if err != nil {
		return nil, err
	}
	newest := l.backups[latest]
	if newest == nil {
		return nil, fmt.Errorf("backup %s is not listed", latest)
	}
	if err := newest.load(ctx, store); err != nil {
		return nil, err
	}
	if err := l.checkPacks(ctx, store, newest); err != nil || newest.Err != nil {
		return nil, cmp.Or(err, newest.Err)
	}

	c := loadCatalog(ctx, store, l)
	if err := c.read(ctx, store, l, c.nextToRead(l, newest)); err != nil {
		return nil, err
	}
	damaged := c.damaged(l, newest.Record.owner())
	expired := c.expired(l, newest, damaged, keep)
	maps.DeleteFunc(damaged, func(id string, _ bool) bool { return expired[id] })
	out := &Pruned{}
	if out.Damaged, err = countRemaining(ctx, store, damaged); err != nil {
		return nil, err
	}

	var errs []error
	for _, b := range l.sorted() {
		abandoned := !b.hasRecord() && newest.modified.Sub(b.modified) > abandonedAfter
		if !expired[b.ID] && !abandoned {
			continue
		}
		if err := b.remove(ctx, store); err != nil {
			errs = append(errs, fmt.Errorf("remove backup %s: %w", b.ID, err))
			continue
		}
		out.Removed = append(out.Removed, b.ID)
	}

	if len(c.unread(l)) == 0 {
		if _, err := collect(ctx, store, l, c, newest.modified); !errors.Is(err, ErrRunning) {
			errs = append(errs, err)
		}
	}

	// Save last: in a full store, it needs the space that was freed.
	for _, id := range out.Removed {
		delete(c.backups, id)
	}
	errs = append(errs, c.save(ctx, store, l))
	return out, cmp.Or(errs...)
}

// sameSuffix reports whether two backups appear to be of one schedule; see newID.
func sameSuffix(a, b string) bool { return a[len(idTime):] == b[len(idTime):] }

// nextToRead returns newest, the backups that were created since the catalog was written, and
// catchUp others. It prefers the schedule's oldest ones, because they expire first.
func (c *catalog) nextToRead(l *listing, newest *Listed) []*Listed {
	next := []*Listed{newest}
	var own, others []*Listed
	for _, b := range slices.Backward(c.unread(l)) {
		switch {
		case b == newest:
		case !c.written.IsZero() && b.modified.After(c.written):
			next = append(next, b)
		case sameSuffix(b.ID, newest.ID):
			own = append(own, b)
		default:
			others = append(others, b)
		}
	}
	older := slices.Concat(own, others)
	return append(next, older[:min(len(older), catchUp)]...)
}

// expired returns the IDs of the backups of newest's schedule that keep does not retain. c has
// the summary of newest.
func (c *catalog) expired(l *listing, newest *Listed, damaged map[string]bool, keep Retention) map[string]bool {
	owner := newest.Record.owner()
	if owner.Schedule == "" {
		return nil
	}

	var latest *candidate
	var backups []*candidate
	for id, b := range l.backups {
		switch s := c.backups[id]; {
		case s != nil && s.Owner == owner:
			next := newCandidate(b, s, damaged[id])
			backups = append(backups, next)
			if b == newest {
				latest = next
			}
		case s == nil && b.hasRecord() && sameSuffix(id, newest.ID):
			started, _ := TimeOf(id) // if it is invalid, the store's time still orders the backup
			backups = append(backups, &candidate{id: id, started: started, stored: b.modified, unread: true})
		}
	}
	return keep.expired(backups, latest)
}

func newCandidate(b *Listed, s *summary, damaged bool) *candidate {
	return &candidate{
		id: b.ID, started: s.Time, stored: b.modified, claims: s.Claims, missing: s.Missing, missingImages: s.MissingImageHashes,
		incomplete: s.Incomplete, damaged: damaged, damagedData: s.DamagedData,
	}
}

// CountExpiring returns how many of an owner's backups would expire after a complete backup at the
// time now, and how many are stored. It changes nothing.
func CountExpiring(ctx context.Context, store Store, owner Owner, keep Retention, now time.Time) (expiring, stored int, _ error) {
	l, err := scan(ctx, store)
	if err != nil {
		return 0, 0, err
	}
	c := loadCatalog(ctx, store, l)
	if err := c.read(ctx, store, l, c.unread(l)); err != nil {
		return 0, 0, err
	}

	damaged := c.damaged(l, owner)
	latest := &candidate{started: now, stored: now}
	backups := []*candidate{latest}
	for id, b := range l.backups {
		if s := c.backups[id]; s != nil && s.Owner == owner {
			backups = append(backups, newCandidate(b, s, damaged[id]))
		}
	}
	return len(keep.expired(backups, latest)), len(backups) - 1, nil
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
	return collect(ctx, store, l, newCatalog(), now)
}

// remove deletes the record first, so that a partly removed backup counts as unfinished.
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
