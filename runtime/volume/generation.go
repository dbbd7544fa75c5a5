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

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A volume can move to another node and back. Its generation increases with each change of owner. A
// directory with a lower generation holds data left by a previous owner and is never mounted.

// movedFile marks a volume whose data has all been sent to its next owner.
const movedFile = "moved.json"

// find makes the directory that a Pod should mount the local volume. It restores the volume from
// the trash, or promotes quarantined data or a local replica. It returns fs.ErrNotExist if this
// node has no data of the volume at all.
func (s *Store) find(ctx context.Context, v Persistent) error {
	if err := s.Present(); err != nil {
		return err
	}
	ident, err := s.readIdentity(v.ID)
	if errors.Is(err, fs.ErrNotExist) && s.undelete(v.ID) == nil {
		ident, err = s.readIdentity(v.ID)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) || err == nil && ident.Generation >= v.Generation {
		return err // local data of a later generation than requested is the newest
	}
	if v.Quarantined != "" {
		err := s.yield(ctx, v.ID, v.Generation)
		if err == nil {
			err = s.ReplicaStore.PromoteQuarantined(ctx, v.ID, v.Quarantined, v.Generation)
		}
		if errors.Is(err, replication.ErrNoVolume) {
			return fmt.Errorf("volume %s: %w: quarantined data %s no longer exists", v.ID, ErrNoData, v.Quarantined)
		}
		return err
	}
	record, moved, err := s.readMoved(v.ID, ident.Generation)
	if err != nil {
		return err
	}
	switch replica, err := s.ReplicaStore.Replica(v.ID); {
	case err == nil && replica.Generation < v.Generation,
		errors.Is(err, replication.ErrNoReplica) && moved && !record.Converted: // yield creates the replica
		if err := s.yield(ctx, v.ID, v.Generation); err != nil {
			return err
		}
		_, err := s.ReplicaStore.Promote(ctx, v.ID, v.Generation)
		return err
	case err != nil && !errors.Is(err, replication.ErrNoReplica):
		return err
	case ident.Generation > 0:
		return fmt.Errorf("volume %s: %w: found only stale data of generation %d, need generation %d", v.ID, ErrNoData, ident.Generation, v.Generation)
	case err == nil:
		return fmt.Errorf("volume %s: %w: found only a replica of generation %d, but the latest known generation is %d", v.ID, ErrNoData, replica.Generation, v.Generation)
	}
	return fs.ErrNotExist
}

// moveRecord is the content of movedFile.
type moveRecord struct {
	Generation int64     `json:"generation"`
	At         time.Time `json:"at"`
	// Converted is true if the data went into a mirrored volume, and must be kept for a while.
	Converted bool `json:"converted,omitempty"`
}

// Moved records that all of a volume's data has been sent to its next owner, so the local data is
// equivalent to a replica taken at that time. Mounting the volume again clears the record.
func (s *Store) Moved(id string, generation int64, at time.Time) error {
	return s.recordMoved(id, moveRecord{Generation: generation, At: at})
}

func (s *Store) recordMoved(id string, record moveRecord) error {
	ident, err := s.readIdentity(id)
	if err != nil {
		return err
	}
	if ident.Generation != record.Generation {
		return fmt.Errorf("volume %s has generation %d on this node, not %d", id, ident.Generation, record.Generation)
	}
	body, err := json.Marshal(record)
	if err != nil {
		return err
	}
	return atomicfile.Write(s.persistent(id, movedFile), body)
}

// readMoved returns the record written by Moved, if there is one for the given generation.
func (s *Store) readMoved(id string, generation int64) (record moveRecord, ok bool, err error) {
	body, err := os.ReadFile(s.persistent(id, movedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return record, false, nil
	}
	ok = err == nil && json.Unmarshal(body, &record) == nil && record.Generation == generation
	return record, ok, err
}

// clearMoved removes the record written by Moved, because a Pod is about to write to the volume.
func (s *Store) clearMoved(id string) error {
	if err := os.Remove(s.persistent(id, movedFile)); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	return atomicfile.SyncDir(s.persistent(id))
}

// Yield gives up a volume to the owner with the given generation. If all of the local data was sent
// to the next owner, the data becomes a replica. Otherwise the data is quarantined, because it may
// contain writes that exist nowhere else. Yield does nothing if the local volume has that
// generation or a later one. No Pod may have the volume mounted.
func (s *Store) Yield(ctx context.Context, id string, generation int64) error {
	defer s.lockVolume(id)()
	return s.yield(ctx, id, generation)
}

// yield is Yield for callers that hold the volume's lock.
func (s *Store) yield(ctx context.Context, id string, generation int64) error {
	ident, err := s.readIdentity(id)
	if errors.Is(err, fs.ErrNotExist) || err == nil && ident.Generation >= generation {
		return nil
	}
	if err != nil {
		return err
	}
	record, moved, err := s.readMoved(id, ident.Generation)
	if err != nil {
		return err
	}
	if moved {
		if record.Converted {
			return s.ReplicaStore.Quarantine(ctx, id, fmt.Sprintf("converted-%d", ident.Generation))
		}
		return s.ReplicaStore.Demote(ctx, id, record.At)
	}
	return s.ReplicaStore.Quarantine(ctx, id, fmt.Sprintf("owner-%d", ident.Generation))
}

// Owned returns the generation of each local volume by ID, excluding those in the trash. If a
// volume cannot be read, it returns the others together with an error.
func (s *Store) Owned() (map[string]int64, error) {
	if err := errors.Join(s.Present(), s.writeMarkers()); err != nil {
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
		ident, err := s.readIdentity(id)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		out[id] = ident.Generation
	}
	return out, errors.Join(errs...)
}
