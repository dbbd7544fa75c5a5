package volume

import (
	"context"
	"errors"
	"io/fs"
)

// Adopt promotes the local replica of a volume, or the quarantined data with the given name, to the
// volume of the given generation. The first Pod to mount the volume would do the same, but the
// owner may have to replicate it before there is a Pod. Adopt does nothing if the volume is already
// here or there is no local data for it.
func (s *Store) Adopt(ctx context.Context, id string, generation int64, quarantined string) error {
	if err := plainName(id); err != nil {
		return err
	}
	defer s.lockVolume(id)()
	_, err := s.find(ctx, Persistent{ID: id, Generation: generation, Quarantined: quarantined})
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, ErrNoData) {
		return nil
	}
	return err
}
