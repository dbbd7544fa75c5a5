package backup

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/s3bucket"
)

// prune removes the expired backups of a group. The group's new backup must be committed.
func prune(ctx context.Context, members []*member, keep time.Duration) error {
	if keep <= 0 {
		return nil
	}
	var lists [][]*stored
	dirOf := map[*stored]*bucket{}
	for _, m := range members {
		list, err := m.dir.list(ctx)
		if err != nil {
			return err
		}
		lists = append(lists, list)
		for _, s := range list {
			dirOf[s] = m.dir
		}
	}
	// Remove the newest first, so that no incremental backup outlives its base.
	toRemove := expiredInGroup(lists, keep)
	slices.SortStableFunc(toRemove, func(a, b *stored) int { return strings.Compare(b.id, a.id) })
	removed := map[*stored]bool{}
	locked := map[string]bool{}
	for _, s := range toRemove {
		if locked[s.id] {
			locked[s.base] = true
			continue
		}
		err := dirOf[s].remove(ctx, s)
		if errors.Is(err, s3bucket.ErrLocked) {
			locked[s.id] = true
			locked[s.base] = true
		} else if err != nil {
			return err
		}
		removed[s] = err == nil
	}
	for i, m := range members {
		kept := slices.DeleteFunc(lists[i], func(s *stored) bool { return removed[s] })
		if err := m.dir.purge(ctx, kept, timeOf(m.backup.id).Add(-keep)); err != nil {
			return err
		}
	}
	return nil
}

// purge permanently deletes the object versions of removed backups that were taken before the given
// time. A backup that was deleted although retention would have kept it stays recoverable.
func (k *bucket) purge(ctx context.Context, kept []*stored, before time.Time) error {
	needed := map[string]bool{}
	for _, s := range kept {
		if s.committed() {
			needed[s.id] = true
			needed[s.base] = true
		}
	}
	return k.client.Purge(ctx, k.target.GetPrefix(), func(key string) bool {
		_, n, _, ok := k.parseKey(key)
		return ok && timeOf(n.id).Before(before) && !needed[n.id]
	})
}

// expiredInGroup returns the backups that can be removed from the directories of a group's claims.
// If one claim keeps the backup with some ID, all claims keep their backups with that ID, and the
// full backups that those are based on.
func expiredInGroup(lists [][]*stored, keep time.Duration) []*stored {
	var toRemove []*stored
	isExpired := map[*stored]bool{}
	for _, list := range lists {
		for _, s := range expired(list, keep) {
			toRemove = append(toRemove, s)
			isExpired[s] = true
		}
	}
	// A base is older than the backups that depend on it, so one pass from newest to oldest finds
	// all bases to keep.
	all := slices.Concat(lists...)
	slices.SortFunc(all, func(a, b *stored) int { return strings.Compare(b.id, a.id) })
	kept := map[string]bool{}
	for _, s := range all {
		kept[s.id] = kept[s.id] || s.committed() && !isExpired[s]
	}
	for _, s := range all {
		if s.committed() && kept[s.id] && s.base != "" {
			kept[s.base] = true
		}
	}
	return slices.DeleteFunc(toRemove, func(s *stored) bool { return s.committed() && kept[s.id] })
}

// expired returns the backups of one claim that are older than keep, even if other backups need
// them as a base. Ages use the S3 server's timestamps and are relative to the newest backup, so a
// clock jump removes nothing. The last backup of each volume never expires. An uncommitted backup
// expires once its volume has a newer committed backup.
func expired(list []*stored, keep time.Duration) []*stored {
	var newest time.Time
	last := map[string]*stored{}
	for _, s := range list {
		if !s.committed() || !s.has(archiveSuffix) {
			continue
		}
		if s.at.After(newest) {
			newest = s.at
		}
		if last[s.volume] == nil || !s.at.Before(last[s.volume].at) {
			last[s.volume] = s
		}
	}
	var out []*stored
	for _, s := range list {
		abandoned := !s.committed() && last[s.volume] != nil && last[s.volume].at.After(s.at)
		if abandoned || s.committed() && s != last[s.volume] && newest.Sub(s.at) > keep {
			out = append(out, s)
		}
	}
	return out
}
