package backup

import (
	"context"
	"time"

	"github.com/minio/minio-go/v7"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

var getOptions = minio.GetObjectOptions{}

// List lists the backups of a claim, newest first.
func (b *Backups) List(ctx context.Context, target *skeinv1.BackupTarget) ([]*skeinv1.StoredBackup, error) {
	from, err := b.open(target)
	if err != nil {
		return nil, err
	}
	list, err := from.list(ctx, "")
	if err != nil {
		return nil, err
	}
	var out []*skeinv1.StoredBackup
	for i := len(list) - 1; i >= 0; i-- {
		if list[i].checked {
			out = append(out, list[i].proto())
		}
	}
	return out, nil
}

// prune removes the backups of a claim that are kept no longer.
func (k *bucket) prune(ctx context.Context, keep time.Duration) error {
	list, err := k.list(ctx, "")
	if err != nil || keep <= 0 {
		return err
	}
	for _, s := range expired(list, keep) {
		if err := k.remove(ctx, s.key); err != nil {
			return err
		}
	}
	return nil
}

// expired picks what goes. Ages are those of the store's clock, and count from the newest backup:
// a clock that jumps removes nothing. Each volume that the claim ever had keeps its last one, and
// changes keep the full one that they need. What was never read back goes once there is a newer
// one of its volume.
func expired(list []*stored, keep time.Duration) []*stored {
	var newest time.Time
	last := map[string]*stored{}
	for _, s := range list {
		if s.checked && s.at.After(newest) {
			newest = s.at
		}
		if s.checked && (last[s.volume] == nil || s.at.After(last[s.volume].at)) {
			last[s.volume] = s
		}
	}
	stays := func(s *stored) bool {
		return s.checked && (s == last[s.volume] || newest.Sub(s.at) <= keep)
	}
	needed := map[[2]string]bool{}
	for _, s := range list {
		if s.base != "" && stays(s) {
			needed[[2]string{s.volume, s.base}] = true
		}
	}
	var out []*stored
	for _, s := range list {
		half := !s.checked && last[s.volume] != nil && last[s.volume].at.After(s.at)
		if half || s.checked && !stays(s) && (s.base != "" || !needed[[2]string{s.volume, s.id}]) {
			out = append(out, s)
		}
	}
	return out
}
