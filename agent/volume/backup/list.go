package backup

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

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

// A finding is the result of checking one archive during a listing.
type finding struct {
	damage    *damageError // nil if none was found
	unchecked bool
}

// findings has an entry for each committed backup of a listing.
type findings map[*storedBackup]*finding

// List returns the backups of a claim, newest first, with the problems that would make a restore
// fail. It compares the size of each archive with its record. Archives that have no record, or were
// modified after their commit, are also hashed. Those that exceed the download budget are reported
// as unchecked instead.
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

// checkRecords calls checkRecord for all backups concurrently.
func (d *directory) checkRecords(ctx context.Context, list []*storedBackup) (findings, error) {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(listConcurrency)

	found := findings{}
	for _, backup := range list {
		result := &finding{}
		found[backup] = result

		group.Go(func() error {
			err := d.checkRecord(ctx, backup)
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
	if err := d.loadRecord(ctx, backup); err != nil {
		return err
	}
	if err := checkSize(backup); err != nil {
		return err
	}
	return d.checkMark(ctx, backup)
}

// hashSuspects hashes the archives that have no record or were modified after their commit, newest
// first and within listHashBudget. It adds the results to found.
func (d *directory) hashSuspects(ctx context.Context, list []*storedBackup, found findings) {
	ctx, cancel := context.WithTimeout(ctx, listHashTimeout)
	defer cancel()

	budget := int64(listHashBudget)
	for _, backup := range slices.Backward(list) {
		result := found[backup]
		modifiedAfterCommit := backup.modified.After(backup.files[sumSuffix])
		suspect := backup.record == nil || modifiedAfterCommit
		if !suspect || result.damage != nil {
			continue
		}

		if backup.size > budget {
			result.unchecked = true
			continue
		}
		budget -= backup.size

		// An archive that cannot be read now, such as one in cold storage, must not make the whole
		// listing fail.
		err := d.checkSum(ctx, backup)
		result.damage = asDamage(err)
		result.unchecked = err != nil && result.damage == nil
	}
}
