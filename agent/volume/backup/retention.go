package backup

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/backup/s3bucket"
)

// minBackups is the number of a claim's newest backups that never expire. Without it, the first
// backup after a long pause would be the only one.
const minBackups = 3

// prune removes the expired backups of a group. The group's new backup must be committed. If keep is
// not positive, nothing expires.
func prune(ctx context.Context, members []*member, keep time.Duration) error {
	if keep <= 0 {
		return nil
	}

	var lists [][]*storedBackup // in the order of members
	dirOf := map[*storedBackup]*directory{}
	for _, m := range members {
		list, err := m.dir.list(ctx)
		if err != nil {
			return err
		}

		if err := m.dir.loadDamagedData(ctx, list); err != nil {
			return err
		}

		lists = append(lists, list)
		for _, backup := range list {
			dirOf[backup] = m.dir
		}
	}

	removed, err := removeAll(ctx, expiredInGroup(lists, keep), dirOf)
	if err != nil {
		return err
	}

	for i, m := range members {
		kept := slices.DeleteFunc(lists[i], func(backup *storedBackup) bool { return removed[backup] })
		if err := m.dir.collect(ctx, kept); err != nil {
			return err
		}

		cutoff := timeOf(m.backup.id).Add(-keep)
		if err := m.dir.client.PurgeWritten(ctx, m.dir.target.GetPrefix(), m.dir.expiredVersions(kept, cutoff)); err != nil {
			return err
		}
	}
	return nil
}

// collect deletes the packs that the kept backups do not need.
func (d *directory) collect(ctx context.Context, kept []*storedBackup) error {
	var now time.Time // by the S3 server's clock
	for _, backup := range kept {
		if backup.modified.After(now) {
			now = backup.modified
		}
	}

	for volume := range d.inventories {
		inventory, err := d.inventory(ctx, volume)
		if err != nil {
			return err
		}
		if err := inventory.Collect(ctx, now); err != nil && !errors.Is(err, s3bucket.ErrLocked) {
			return err
		}
	}
	return nil
}

// removeAll removes backups from their directories, and returns the set of those that it removed. If
// Object Lock protects a backup, removeAll keeps its base, and the backups with either ID that it
// has not removed yet.
func removeAll(
	ctx context.Context, backups []*storedBackup, dirOf map[*storedBackup]*directory,
) (map[*storedBackup]bool, error) {
	// Remove the newest first, so that no incremental backup outlives its base.
	slices.SortStableFunc(backups, newestFirst)

	removed := map[*storedBackup]bool{}
	lockedIDs := map[string]bool{}
	for _, backup := range backups {
		if lockedIDs[backup.id] {
			lockedIDs[backup.base] = true
			continue
		}

		err := dirOf[backup].remove(ctx, backup)
		if errors.Is(err, s3bucket.ErrLocked) {
			lockedIDs[backup.id] = true
			lockedIDs[backup.base] = true
			continue
		}
		if err != nil {
			return nil, err
		}
		removed[backup] = true
	}
	return removed, nil
}

func newestFirst(a, b *storedBackup) int { return strings.Compare(b.id, a.id) }

// expiredVersions selects the deleted objects of a versioned bucket that only backups before the given time
// needed. A backup that was deleted although retention would have kept it stays recoverable.
func (d *directory) expiredVersions(kept []*storedBackup, before time.Time) func(key string, written time.Time) bool {
	neededIDs := map[string]bool{}
	oldest := map[string]time.Time{} // the first kept backup in packs, by volume
	for _, backup := range slices.Backward(kept) {
		if !backup.committed() {
			continue
		}
		neededIDs[backup.id] = true
		neededIDs[backup.base] = true
		if backup.isPacked() {
			oldest[backup.volume] = timeOf(backup.id)
		}
	}

	return func(key string, written time.Time) bool {
		if backup, _ := d.parseKey(key); backup != nil {
			return timeOf(backup.id).Before(before) && !neededIDs[backup.id]
		}

		volume, file, ok := d.splitKey(key)
		if !ok || !isSharedFile(file) {
			return false
		}
		lastUse := written.Add(maxPackUse)
		first, hasBackups := oldest[volume]
		return lastUse.Before(before) && (!hasBackups || lastUse.Before(first))
	}
}

// maxPackUse is how long after a pack was written a backup may still start to use it: the week of its
// set, and a margin for the difference between the clocks.
const maxPackUse = 8 * 24 * time.Hour

// isSharedFile reports whether a file in the store of a volume belongs to all of its backups.
func isSharedFile(file string) bool {
	return strings.HasPrefix(file, "packs/") || strings.HasPrefix(file, "schedule-state/")
}

// expiredInGroup returns the backups that can be removed from the directories of a group's claims.
// If one claim keeps the backup with some ID, all claims keep their backups with that ID, and the
// full backups that those are based on.
func expiredInGroup(lists [][]*storedBackup, keep time.Duration) []*storedBackup {
	var candidates []*storedBackup
	isExpired := map[*storedBackup]bool{}
	for _, list := range lists {
		for _, backup := range expired(list, keep) {
			candidates = append(candidates, backup)
			isExpired[backup] = true
		}
	}

	all := slices.Concat(lists...)
	keptIDs := map[string]bool{}
	for _, backup := range all {
		if backup.committed() && !isExpired[backup] {
			keptIDs[backup.id] = true
		}
	}
	isKept := func(backup *storedBackup) bool { return backup.committed() && keptIDs[backup.id] }

	// A base is older than the backups that depend on it, so one pass from newest to oldest finds
	// all bases to keep.
	slices.SortFunc(all, newestFirst)
	for _, backup := range all {
		if isKept(backup) && !backup.isFull() {
			keptIDs[backup.base] = true
		}
	}

	return slices.DeleteFunc(candidates, isKept)
}

// expired returns the backups of one claim that are older than keep, even if other backups need
// them as a base. Ages use the S3 server's timestamps and are relative to the newest backup, so a
// clock jump removes nothing. The newest minBackups and the last backup of each volume never
// expire, nor does the last intact copy of a file that is damaged in a kept backup. An uncommitted
// backup expires once its volume has a newer committed backup.
func expired(list []*storedBackup, keep time.Duration) []*storedBackup {
	var newest time.Time
	var usable []*storedBackup
	lastByVolume := map[string]*storedBackup{}
	for _, backup := range list {
		if !backup.committed() || !backup.has(archiveSuffix) {
			continue
		}

		usable = append(usable, backup)
		if backup.modified.After(newest) {
			newest = backup.modified
		}
		last := lastByVolume[backup.volume]
		if last == nil || !backup.modified.Before(last.modified) {
			lastByVolume[backup.volume] = backup
		}
	}

	slices.SortFunc(usable, func(a, b *storedBackup) int { return cmp.Or(b.modified.Compare(a.modified), newestFirst(a, b)) })
	minimum := usable[:min(len(usable), minBackups)]

	isExpired := func(backup *storedBackup) bool {
		last := lastByVolume[backup.volume]
		if !backup.committed() {
			return last != nil && last.modified.After(backup.modified)
		}
		return backup != last && !slices.Contains(minimum, backup) && newest.Sub(backup.modified) > keep
	}

	intact := lastIntact(usable, func(backup *storedBackup) bool { return !isExpired(backup) })

	var result []*storedBackup
	for _, backup := range list {
		if isExpired(backup) && !intact[backup] {
			result = append(result, backup)
		}
	}
	return result
}
