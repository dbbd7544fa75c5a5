package volume

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// The data directory of a volume can be renamed into the store, and out of it. While it is missing, no
// container can mount the volume.

// DataPath returns the directory that the Pods of a directory volume mount.
func (s *Store) DataPath(id string) string { return s.persistent(id, dataDir) }

// Scratch returns a path on the disk of the volumes. DropUnfilled removes whatever is there.
func (s *Store) Scratch(name string) string { return filepath.Join(s.cfg.KeepDir, fillingPrefix+name) }

// Admit calls fill, which creates the DataPath of a volume unless that exists. The volume is created first
// if necessary.
func (s *Store) Admit(id string, fill func() error) error {
	if err := errors.Join(validateNames(id), s.Present()); err != nil {
		return err
	}
	defer s.lockVolume(id)()

	_, err := s.readIdentity(id)
	if errors.Is(err, fs.ErrNotExist) {
		err = s.createWithoutData(id)
	}
	if err != nil {
		return err
	}

	if _, err := os.Lstat(s.DataPath(id)); errors.Is(err, fs.ErrNotExist) {
		if err := s.leaveProject(id); err != nil {
			return err
		}
	}
	return fill()
}

func (s *Store) createWithoutData(id string) error {
	part := s.Scratch(id)
	if err := os.MkdirAll(part, 0o700); err != nil {
		return err
	}
	if err := writeIdentity(part, identity{ID: id, Generation: 1}); err != nil {
		return err
	}

	s.filled.Store(id, struct{}{})
	if err := os.Rename(part, s.persistent(id)); err != nil {
		return err
	}
	return atomicfile.SyncDir(s.cfg.KeepDir)
}

// Surrender calls take, which may remove the DataPath of a volume. It fails unless the node has that
// generation of the volume.
func (s *Store) Surrender(ctx context.Context, id string, generation int64, take func() error) error {
	if err := validateNames(id); err != nil {
		return err
	}
	defer s.lockVolume(id)()

	if err := s.find(ctx, Persistent{ID: id, Generation: generation}); err != nil {
		return err
	}
	if err := errors.Join(finishPopulate(s.persistent(id)), s.leaveProject(id)); err != nil {
		return err
	}
	return take()
}

// leaveProject reverses assignProject. The limit would otherwise follow the files out of the store, and
// the kernel would refuse to rename a directory into it.
func (s *Store) leaveProject(id string) error {
	dir := s.persistent(id)
	if !s.quota.Enforced(dir) {
		return nil
	}
	project, err := s.quota.Project(dir)
	if err != nil || !isVolumeProject(project) {
		return err
	}

	if err := ignoreGone(os.Remove(s.persistent(id, enrolledFile))); err != nil {
		return err
	}
	return s.quota.Assign(dir, 0)
}
