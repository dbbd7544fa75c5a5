package backup

import (
	"context"
	"errors"
	"io/fs"
	"slices"

	"golang.org/x/sync/errgroup"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	listConcurrency = 16
	// listHashBudget limits the archive bytes that one listing downloads.
	listHashBudget = 64 << 20
)

// A finding is what a listing has learned about one archive.
type finding struct {
	damage    *damageError
	unchecked bool
}

// List returns the backups of a claim, newest first, with the problems that would make a restore
// fail. It compares sizes with the records. It hashes archives that have no record or were modified
// after their commit, within a budget, and reports the rest of those as unchecked.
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
	checkAll := func(list []*stored, check func(context.Context, *stored) error) error {
		group, ctx := errgroup.WithContext(ctx)
		group.SetLimit(listConcurrency)
		for _, s := range list {
			group.Go(func() error {
				err, f := check(ctx, s), findings[s]
				f.damage = asDamage(err)
				f.unchecked = errors.Is(err, fs.ErrNotExist) // retention has removed it since the listing
				if f.damage != nil || f.unchecked {
					return nil
				}
				return err
			})
		}
		return group.Wait()
	}
	if err := checkAll(list, func(ctx context.Context, s *stored) error {
		if err := k.loadRecord(ctx, s); err != nil {
			return err
		}
		if err := checkSize(s); err != nil {
			return err
		}
		return k.checkMark(ctx, s)
	}); err != nil {
		return nil, err
	}
	var suspects []*stored
	budget := int64(listHashBudget)
	for _, s := range slices.Backward(list) {
		switch trusted := s.record != nil && !s.at.After(s.files[sumSuffix]); {
		case trusted || findings[s].damage != nil:
		case s.size <= budget:
			suspects, budget = append(suspects, s), budget-s.size
		default:
			findings[s].unchecked = true
		}
	}
	return findings, checkAll(suspects, k.checkSum)
}
