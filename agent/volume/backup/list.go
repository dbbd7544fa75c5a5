package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// listConcurrency limits the backups whose small files one listing reads at a time.
	listConcurrency = 16
	// listHashBudget limits the archive bytes that one listing downloads.
	listHashBudget = 64 << 20
	// listHashTimeout limits how long one listing hashes archives.
	listHashTimeout = 30 * time.Second
)

// A finding is the result of checking one backup during a listing.
type finding struct {
	damage    *damageError // nil if none was found
	unchecked bool
}

// findings has an entry for each committed backup of a listing.
type findings map[*storedBackup]*finding

// List returns the backups of a claim, newest first, with the problems that would make a restore
// fail. It checks the size of each file and pack. Backups that have no record, or were modified after
// their commit, are also hashed. Those that exceed the download budget are reported as unchecked instead.
func (b *Backups) List(ctx context.Context, target *skeinv1.BackupTarget) ([]*skeinv1.StoredBackup, error) {
	dir, err := b.open(target)
	if err != nil {
		return nil, err
	}
	list, err := dir.list(ctx)
	if err != nil {
		return nil, err
	}
	list = slices.DeleteFunc(list, func(backup *storedBackup) bool { return !backup.committed() })

	found, err := dir.checkRecords(ctx, list)
	if err != nil {
		return nil, err
	}
	dir.hashSuspects(ctx, list, found)
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	var infos []*skeinv1.StoredBackup
	for _, backup := range slices.Backward(list) {
		infos = append(infos, describe(backup, list, found))
	}
	return infos, nil
}

// describe returns the entry for a backup in a listing, with the first problem in its chain.
func describe(backup *storedBackup, list []*storedBackup, found findings) *skeinv1.StoredBackup {
	info := backup.proto()
	chain, err := chainOf(list, backup)
	if err != nil {
		info.Problem = err.Error()
		return info
	}

	for _, part := range chain {
		result := found[part]
		if result.damage != nil && info.GetProblem() == "" {
			info.Problem = result.damage.Error()
		}
		if result.unchecked {
			info.Unchecked = true
		}
	}
	return info
}

// checkRecords is like checkRecord for all backups.
func (d *directory) checkRecords(ctx context.Context, list []*storedBackup) (findings, error) {
	listings, err := d.listPacked(ctx, list)
	if err != nil {
		return nil, err
	}

	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(listConcurrency)

	found := findings{}
	for _, backup := range list {
		result := &finding{}
		found[backup] = result

		group.Go(func() error {
			err := d.checkListed(ctx, backup, listings[backup])
			result.damage = asDamage(err)
			result.unchecked = errors.Is(err, fs.ErrNotExist) // retention removed the backup after it was listed
			if result.damage != nil || result.unchecked {
				return nil //nolint:nilerr // recorded in the finding
			}
			return err
		})
	}

	if err := group.Wait(); err != nil {
		return nil, err
	}
	return found, nil
}

// checkRecord loads the record of a backup, and compares it with the listing. It also returns the
// damage that an earlier check has found.
func (d *directory) checkRecord(ctx context.Context, backup *storedBackup) error {
	if !backup.isPacked() {
		return d.checkListed(ctx, backup, nil)
	}

	listed, err := d.findPacked(ctx, backup)
	if err != nil {
		return err
	}
	return d.checkListed(ctx, backup, listed)
}

// errRemoved reports a backup that was removed after the listing.
var errRemoved = fmt.Errorf("the backup was removed: %w", fs.ErrNotExist)

// checkListed is like checkRecord. listed describes a backup in packs, unless that was removed.
func (d *directory) checkListed(ctx context.Context, backup *storedBackup, listed *clusterbackup.Listed) error {
	switch {
	case !backup.isPacked():
		if err := d.loadRecord(ctx, backup); err != nil {
			return err
		}
		if err := checkSize(backup); err != nil {
			return err
		}
	case listed == nil:
		return errRemoved
	default:
		if err := backup.setListed(listed); err != nil {
			return err
		}
	}
	return d.checkMark(ctx, backup)
}

// hashSuspects hashes the backups that are suspect, newest first and within
// listHashBudget. It adds the results to found.
func (d *directory) hashSuspects(ctx context.Context, list []*storedBackup, found findings) {
	ctx, cancel := context.WithTimeout(ctx, listHashTimeout)
	defer cancel()

	budget := int64(listHashBudget)
	for _, backup := range slices.Backward(list) {
		result := found[backup]
		if result.damage != nil || !d.isSuspect(backup) {
			continue
		}

		if backup.hashSize() > budget {
			result.unchecked = true
			continue
		}
		budget -= backup.hashSize()

		// A backup that cannot be read now, such as one in cold storage, must not make the whole
		// listing fail.
		err := d.hash(ctx, backup)
		result.damage = asDamage(err)
		result.unchecked = err != nil && result.damage == nil
	}
}
