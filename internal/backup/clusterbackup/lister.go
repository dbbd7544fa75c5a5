package clusterbackup

import (
	"context"
	"maps"
	"slices"
	"strings"
)

// ListRecords is like List, but does not check the packs, whose lists are much larger than the
// records. Reading a backup still detects a problem with any pack that it needs.
func ListRecords(ctx context.Context, store Store) ([]*Listed, error) {
	l, err := scanRecords(ctx, store)
	if err != nil {
		return nil, err
	}
	return l.sorted(), nil
}

// A Lister lists one store repeatedly, and reads each backup only once. It checks the packs of a
// backup again only if a pack has been marked as damaged or repaired, so it should not be kept for
// long. The zero value is ready to use. It is not safe for concurrent use.
type Lister struct {
	backups map[string]*Listed
	marks   []string
}

// List is like the function List. The caller must not modify the backups.
func (c *Lister) List(ctx context.Context, store Store) ([]*Listed, error) {
	l, err := scan(ctx, store)
	if err != nil {
		return nil, err
	}
	marks := l.damageMarks()
	if !slices.Equal(marks, c.marks) {
		c.backups = nil
	}

	var unread []*Listed
	for id, b := range l.backups {
		if old := c.backups[id]; old != nil && old.modified.Equal(b.modified) && maps.Equal(old.files, b.files) {
			l.backups[id] = old
		} else {
			unread = append(unread, b)
		}
	}
	err = forEach(ctx, unread, func(ctx context.Context, b *Listed) error {
		if err := b.load(ctx, store); err != nil {
			return err
		}
		return l.checkPacks(ctx, store, b)
	})
	if err != nil {
		return nil, err
	}

	c.backups = l.backups
	c.marks = marks
	return l.sorted(), nil
}

// damageMarks returns the sorted paths of the files that mark packs as damaged.
func (l *listing) damageMarks() []string {
	var marks []string
	for _, files := range l.sets {
		for name, e := range files {
			if strings.HasSuffix(name, damagedSuffix) {
				marks = append(marks, e.Name)
			}
		}
	}
	slices.Sort(marks)
	return marks
}
