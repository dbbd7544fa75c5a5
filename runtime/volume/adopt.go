package volume

import (
	"context"
	"errors"
	"io/fs"
)

// Adopt has the copy of a volume that is here go on as the volume of a generation, or what was set
// aside under a name, as the first Pod that mounts it would: its owner may have to send it on before
// there is any. It does nothing where the volume is here, or nothing of it is.
func (s *Store) Adopt(ctx context.Context, id string, generation int64, aside string) error {
	if err := plainName(id); err != nil {
		return err
	}
	defer s.lockVolume(id)()
	_, err := s.find(ctx, Persistent{ID: id, Generation: generation, Aside: aside})
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, ErrNoData) {
		return nil
	}
	return err
}
