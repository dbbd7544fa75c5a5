package volume

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// A staged image is the complete file system of a mirrored volume that has no record yet. It becomes
// the primary's copy when the leader assigns the volume. Until then, it is listed and removed like the
// data of a deleted claim.
const (
	stagedPrefix = ".staged-"
	stagedImage  = "image" // the name that it has in a copy's directory
)

// StagedDir returns the directory that holds the staged image of a volume.
func StagedDir(keepDir, id string) string { return filepath.Join(keepDir, stagedPrefix+id) }

// Stage atomically creates a staged image. create writes the file, and must not leave it mounted.
func (s *Store) Stage(id string, create func(image string) error) error {
	if err := errors.Join(validateNames(id), s.Present()); err != nil {
		return err
	}

	part := filepath.Join(s.cfg.KeepDir, fillingPrefix+id)
	if err := os.Mkdir(part, 0o700); err != nil {
		return err
	}
	if err := s.stage(part, id, create); err != nil {
		return errors.Join(err, os.RemoveAll(part))
	}
	return atomicfile.SyncDir(s.cfg.KeepDir)
}

func (s *Store) stage(part, id string, create func(image string) error) error {
	path := filepath.Join(part, stagedImage)
	if err := create(path); err != nil {
		return err
	}

	image, err := os.Open(path)
	if err != nil {
		return err
	}
	defer image.Close()

	if err := image.Sync(); err != nil {
		return err
	}
	if err := atomicfile.SyncDir(part); err != nil {
		return err
	}
	return os.Rename(part, StagedDir(s.cfg.KeepDir, id))
}

// DropStaged removes the staged image of a volume, if there is one.
func (s *Store) DropStaged(id string) error {
	if err := validateNames(id); err != nil {
		return err
	}
	return os.RemoveAll(StagedDir(s.cfg.KeepDir, id))
}

// Staged returns the IDs of the volumes that have a staged image.
func (s *Store) Staged() (ids []string, err error) {
	found, err := filepath.Glob(StagedDir(s.cfg.KeepDir, "*"))
	for _, path := range found {
		ids = append(ids, strings.TrimPrefix(filepath.Base(path), stagedPrefix))
	}
	return ids, err
}

// SetIdentity makes the file system that is mounted at root the first generation of a volume. If it is
// a copy of another volume, it keeps the fsGroup that was applied to the files. The caller must sync
// the file system.
func SetIdentity(root, id string) error {
	var previous identity
	body, err := os.ReadFile(filepath.Join(root, identityFile))
	if err == nil {
		err = json.Unmarshal(body, &previous)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the volume's identity: %w", err)
	}

	next, err := json.Marshal(identity{ID: id, Generation: 1, Group: previous.Group})
	if err != nil {
		return err
	}

	// The file keeps its block, because the file system may be full.
	file, err := os.OpenFile(filepath.Join(root, identityFile), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, writeErr := file.Write(next)
	truncateErr := file.Truncate(int64(len(next)))
	closeErr := file.Close()
	return errors.Join(writeErr, truncateErr, closeErr)
}
