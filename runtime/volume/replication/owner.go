package replication

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// Promote turns the replica of a volume into the volume itself, with a generation above the
// replica's, and returns the replica's state. It first cancels any incoming transfer and applies a
// committed update. Promote is idempotent: if the local volume already has that generation, it does
// nothing and returns the zero value.
func (s *Store) Promote(ctx context.Context, id string, generation int64) (Replica, error) {
	if err := validateNames(id); err != nil {
		return Replica{}, err
	}
	ctx, release, err := s.preempt(ctx, id)
	if err != nil {
		return Replica{}, err
	}
	defer release()
	ident, err := readIdentity(s.volumePath(id), id)
	switch {
	case err == nil && ident.Generation == generation:
		return Replica{}, nil
	case err == nil && ident.Generation > generation:
		return Replica{}, fmt.Errorf("volume %s has generation %d on this node, newer than %d: %w", id, ident.Generation, generation, ErrGeneration)
	case err == nil:
		return Replica{}, fmt.Errorf("volume %s has generation %d on this node, older than %d: %w", id, ident.Generation, generation, ErrOwned)
	case !errors.Is(err, ErrNoVolume):
		return Replica{}, err
	}
	if _, err := s.finish(ctx, id); err != nil {
		return Replica{}, err
	}
	c, err := s.Replica(id)
	if err != nil {
		return c, err
	}
	if c.Generation > generation {
		return c, fmt.Errorf("the replica of volume %s has generation %d, newer than %d: %w", id, c.Generation, generation, ErrGeneration)
	}
	if err := writeJSON(s.replicaPath(id, identityFile), identity{ID: id, Generation: generation, Group: c.Group}); err != nil {
		return c, err
	}
	return c, s.move(s.replicaPath(id), s.volumePath(id))
}

// Demote turns a volume into a replica that the next owner will update. Use it after all of the
// volume's data has been sent to that owner. No Pod may have the volume mounted. Demote does
// nothing if the volume is not on this node.
func (s *Store) Demote(ctx context.Context, id string, at time.Time) error {
	if err := validateNames(id); err != nil {
		return err
	}
	_, release, err := s.preempt(ctx, id)
	if err != nil {
		return err
	}
	defer release()
	ident, err := readIdentity(s.volumePath(id), id)
	if errors.Is(err, ErrNoVolume) {
		return nil
	}
	if err != nil {
		return err
	}
	if newer, err := s.state(id); err == nil && newer.Number > 0 && newer.Generation > ident.Generation {
		return s.quarantine(id, fmt.Sprintf("owner-%d", ident.Generation)) // the existing replica is newer than this data
	}
	var last Replica // the volume's state when it was last a replica
	if err := readState(s.volumePath(id, replicaFile), &last); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	c := Replica{ID: id, Generation: ident.Generation, Number: last.Number + 1, At: at, Group: ident.Group, Bytes: last.Bytes, Files: last.Files}
	if err := writeState(s.volumePath(id, replicaFile), c); err != nil {
		return err
	}
	if err := removeTree(s.replicaPath(id)); err != nil { // a replica from an even older owner
		return err
	}
	return s.move(s.volumePath(id), s.replicaPath(id))
}

// Quarantine keeps a volume's directory under the given name for the user to inspect. The data is
// then neither a volume nor a replica. Use it when a lost owner returns after its volume has failed
// over. No Pod may have the volume mounted. Quarantine does nothing if the volume is not on this
// node.
func (s *Store) Quarantine(ctx context.Context, id, name string) error {
	if err := validateNames(id, name); err != nil {
		return err
	}
	_, release, err := s.preempt(ctx, id)
	if err != nil {
		return err
	}
	defer release()
	if _, err := readIdentity(s.volumePath(id), id); err != nil {
		if errors.Is(err, ErrNoVolume) {
			return nil
		}
		return err
	}
	return s.quarantine(id, name)
}

// move durably renames a directory to a path that does not exist.
func (s *Store) move(from, to string) error {
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return errors.Join(atomicfile.SyncDir(filepath.Dir(to)), atomicfile.SyncDir(filepath.Dir(from)))
}
