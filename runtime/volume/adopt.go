package volume

import (
	"context"
	"errors"
	"io/fs"
)

// Adopt promotes the local replica of a volume, or the quarantined data with the given name, to the
// volume of the given generation. Mounting the volume for a Pod promotes it too, but the new owner
// may have to replicate the volume before any Pod exists. Adopt does nothing if this node already
// has the volume, or has no data for it.
func (s *Store) Adopt(ctx context.Context, id string, generation int64, quarantined string) error {
	if err := validateNames(id); err != nil {
		return err
	}
	defer s.lockVolume(id)()
	err := s.find(ctx, Persistent{ID: id, Generation: generation, Quarantined: quarantined})
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, ErrNoData) {
		return nil
	}
	return err
}
