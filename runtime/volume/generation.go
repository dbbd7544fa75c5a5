package volume

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/atomicfile"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A volume may go to another machine, and come back. Its generation counts its owners: the
// folder with a lower one has what an earlier owner left, and no Pod mounts that.

// movedFile is in the folder of a volume whose data all went to its next owner.
const movedFile = "moved.json"

// find returns the volume that a Pod is to mount: it is here, comes out of the bin, goes on from
// the copy that is here or from what was set aside, or is made. It does not exist where none of that is so.
func (s *Store) find(ctx context.Context, v Persistent) (identity, error) {
	if err := s.Present(); err != nil {
		return identity{}, err
	}
	who, err := s.identify(v.ID)
	if errors.Is(err, fs.ErrNotExist) && s.takeBack(v.ID) == nil {
		who, err = s.identify(v.ID)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) || err == nil && who.Generation >= v.Generation {
		return who, err // a later one than the cluster knows is the newest there is
	}
	own := who.Generation
	if v.Aside != "" {
		err := s.Yield(ctx, v.ID, v.Generation)
		if err == nil {
			err = s.Copies.TakeAside(ctx, v.ID, v.Aside, v.Generation)
		}
		if errors.Is(err, replication.ErrNoVolume) {
			return who, fmt.Errorf("volume %s: %w: what was set aside as %s is gone", v.ID, ErrNoData, v.Aside)
		}
		if err != nil {
			return who, err
		}
		return s.identify(v.ID)
	}
	copied, missing := s.Copies.Copy(v.ID)
	if missing == nil && copied.Generation < v.Generation {
		if own > 0 {
			if err := s.Yield(ctx, v.ID, v.Generation); err != nil {
				return who, err
			}
		}
		if _, err := s.Copies.Promote(ctx, v.ID, v.Generation); err != nil {
			return who, err
		}
		return s.identify(v.ID)
	}
	switch {
	case missing != nil && !errors.Is(missing, replication.ErrNoCopy):
		return who, missing
	case own > 0:
		return who, fmt.Errorf("volume %s: %w: there is only what owner %d of %d left", v.ID, ErrNoData, own, v.Generation)
	case missing == nil:
		return who, fmt.Errorf("volume %s: %w: there is only a copy of owner %d, and %d is the last that is known", v.ID, ErrNoData, copied.Generation, v.Generation)
	case v.New:
		return s.make(ctx, v)
	}
	return who, fs.ErrNotExist
}

// A moved says that all data of a volume went to its next owner.
type moved struct {
	Generation int64     `json:"generation"`
	At         time.Time `json:"at"`
}

// Moved notes that all data of a volume has been sent to its next owner: what is here is as good
// as a copy of that moment. The next Pod that mounts it makes that void.
func (s *Store) Moved(id string, generation int64, at time.Time) error {
	who, err := s.identify(id)
	if err != nil {
		return err
	}
	if who.Generation != generation {
		return fmt.Errorf("volume %s is here with generation %d, not %d", id, who.Generation, generation)
	}
	body, err := json.Marshal(moved{generation, at})
	if err != nil {
		return err
	}
	return atomicfile.Write(s.persistent(id, movedFile), body)
}

// stay makes void that all data of a volume has moved: a Pod is about to write to it again.
func (s *Store) stay(id string) error {
	if err := os.Remove(s.persistent(id, movedFile)); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	return atomicfile.SyncDir(s.persistent(id))
}

// Yield gives way to the owner of a generation. What an earlier owner has left here becomes a
// copy if all of it went along, and is set aside under a name if not: it may have what nobody
// else has. It does nothing to a volume of that generation or a later one. No Pod may have it
// mounted.
func (s *Store) Yield(ctx context.Context, id string, generation int64) error {
	who, err := s.identify(id)
	if errors.Is(err, fs.ErrNotExist) || err == nil && who.Generation >= generation {
		return nil
	}
	if err != nil {
		return err
	}
	body, err := os.ReadFile(s.persistent(id, movedFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var went moved
	if err == nil && json.Unmarshal(body, &went) == nil && went.Generation == who.Generation {
		return s.Copies.Demote(ctx, id, went.At)
	}
	return s.Copies.SetAside(ctx, id, fmt.Sprintf("owner-%d", who.Generation))
}

// Owned lists the generations of the volumes whose own folders are here, by ID, without those in
// the bin. One that cannot be read is an error beside the others.
func (s *Store) Owned() (map[string]int64, error) {
	if err := errors.Join(s.Present(), s.mark()); err != nil {
		return nil, err
	}
	found, err := filepath.Glob(filepath.Join(s.cfg.KeepDir, "*", identityFile))
	out := map[string]int64{}
	errs := []error{err}
	for _, path := range slices.Sorted(slices.Values(found)) {
		id := filepath.Base(filepath.Dir(path))
		if strings.HasPrefix(id, ".") {
			continue
		}
		who, err := s.identify(id)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		out[id] = who.Generation
	}
	return out, errors.Join(errs...)
}
