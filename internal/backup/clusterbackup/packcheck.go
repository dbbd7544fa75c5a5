package clusterbackup

import (
	"context"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"
)

// A PackCheck is the outcome of one step of CheckPacks.
type PackCheck struct {
	Cursor string // where the next step continues
	Done   bool
	// Damaged is the number of the owner's backups that are known to be damaged. It is not set if the
	// step fails.
	Damaged int
}

// A Share selects about Percent of all packs. Each pack has a fixed position from 0 to 99, so
// consecutive shares cover every pack even while others are added and removed.
type Share struct{ Offset, Percent int }

func (s Share) contains(path string) bool {
	position := int(crc32.ChecksumIEEE([]byte(path)) % 100)
	return (position-s.Offset+100)%100 < s.Percent
}

// CheckPacks compares a share of an owner's packs with their checksums, and marks the damaged
// ones like Check. It needs no key. It continues at cursor, which is empty for the first step, and
// returns when it is done or has read packs for the duration limit. The result's Cursor is valid
// even if there is an error.
//
// It streams one pack at a time, and may run concurrently with backups and their removal.
func CheckPacks(ctx context.Context, store Store, owner Owner, share Share, cursor string, limit time.Duration) (PackCheck, error) {
	out := PackCheck{Cursor: cursor}
	l, err := scan(ctx, store)
	if err != nil {
		return out, err
	}
	c := loadCatalog(ctx, store, l)
	if err := c.read(ctx, store, l, c.unread(l)); err != nil {
		return out, err
	}
	_ = c.save(ctx, store, l) // the check does not depend on it, and Prune reports the error

	packs := c.needed(func(s *summary) bool { return s.Owner == owner })
	packs = slices.DeleteFunc(packs, func(p storedPack) bool {
		due := share.contains(p.path()) || l.packProblem(p.Set, p.use()) != "" // it may have been repaired
		return !due || p.path() < cursor
	})
	slices.SortFunc(packs, func(a, b storedPack) int { return strings.Compare(a.path(), b.path()) })

	var failed []storedPack
	deadline := time.Now().Add(limit)
	for len(packs) > 0 {
		p := packs[0]
		out.Cursor = p.path()
		problem, err := l.checkPack(ctx, store, p.Set, p.use())
		if err != nil {
			return out, err
		}
		if problem != "" {
			failed = append(failed, p)
		}
		packs = packs[1:]
		if !time.Now().Before(deadline) {
			break
		}
	}

	if l, err = scan(ctx, store); err != nil {
		return out, err
	}
	for _, p := range failed {
		if l.packProblem(p.Set, p.use()) == "" {
			out.Cursor = p.path()
			return out, fmt.Errorf("%s does not match its checksum and cannot be marked as damaged, so later backups depend on it until you delete it", p.path())
		}
	}
	if out.Damaged, err = countRemaining(ctx, store, c.damaged(l, owner)); err != nil {
		return out, err
	}

	if len(packs) == 0 {
		return PackCheck{Done: true, Damaged: out.Damaged}, nil
	}
	out.Cursor = packs[0].path()
	return out, nil
}
