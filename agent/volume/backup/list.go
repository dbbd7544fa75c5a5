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
	listConcurrency = 16
	// listHashBudget limits the archive bytes that one listing downloads.
	listHashBudget = 64 << 20
)

// listHashTimeout limits how long one listing hashes archives.
const listHashTimeout = 30 * time.Second

// A finding is the result of checking one archive during a listing.
type finding struct {
	damage    *damageError
	unchecked bool
}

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
	list = slices.DeleteFunc(list, func(s *stored) bool { return !s.committed() })
	findings, err := dir.inspect(ctx, list)
	if err != nil {
		return nil, err
	}
	var out []*skeinv1.StoredBackup
	for _, s := range slices.Backward(list) {
		info := s.proto()
		chain, err := chainOf(list, s)
		if err != nil {
			info.Problem = err.Error()
		}
		for _, part := range chain {
			f := findings[part]
			if f.damage != nil && info.GetProblem() == "" {
				info.Problem = f.damage.Error()
			}
			info.Unchecked = info.GetUnchecked() || f.unchecked
		}
		out = append(out, info)
	}
	return out, nil
}

// inspect loads the records of committed backups and checks their archives.
func (k *bucket) inspect(ctx context.Context, list []*stored) (map[*stored]*finding, error) {
	findings := map[*stored]*finding{}
	for _, s := range list {
		findings[s] = &finding{}
	}
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(listConcurrency)
	for _, s := range list {
		group.Go(func() error {
			err := k.checkRecord(groupCtx, s)
			f := findings[s]
			f.damage = asDamage(err)
			f.unchecked = errors.Is(err, fs.ErrNotExist) // retention removed the backup after it was listed
			if f.damage != nil || f.unchecked {
				return nil //nolint:nilerr // recorded in the finding
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	var suspects []*stored
	budget := int64(listHashBudget)
	for _, s := range slices.Backward(list) {
		switch trusted := s.record != nil && !s.at.After(s.files[sumSuffix]); {
		case trusted || findings[s].damage != nil:
		case s.size <= budget:
			suspects = append(suspects, s)
			budget -= s.size
		default:
			findings[s].unchecked = true
		}
	}
	// An archive that cannot be read now, such as one in cold storage, must not make the whole
	// listing fail.
	hashCtx, cancel := context.WithTimeout(ctx, listHashTimeout)
	defer cancel()
	for _, s := range suspects {
		err := k.checkSum(hashCtx, s)
		findings[s].damage = asDamage(err)
		findings[s].unchecked = err != nil && findings[s].damage == nil
	}
	return findings, ctx.Err()
}

// checkRecord loads the record of a backup, and compares it with the listing.
func (k *bucket) checkRecord(ctx context.Context, s *stored) error {
	if err := k.loadRecord(ctx, s); err != nil {
		return err
	}
	if err := checkSize(s); err != nil {
		return err
	}
	return k.checkMark(ctx, s)
}
