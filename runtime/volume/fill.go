package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// fillingPrefix is the name prefix of a persistent volume that is being restored from a backup.
const fillingPrefix = ".filling-"

// reserveDivisor determines how much of a disk a restore must leave free for images and logs.
const reserveDivisor = 20 // 1/20 of the disk

// Fill atomically creates a persistent volume from the files that the fill callback writes to an
// empty directory. room is the number of bytes that the callback may write.
func (s *Store) Fill(id string, fill func(dir string, room int64) error) error {
	if err := validateNames(id); err != nil {
		return err
	}
	if err := s.Present(); err != nil {
		return err
	}
	if _, err := os.Lstat(s.persistent(id)); !errors.Is(err, fs.ErrNotExist) {
		return errors.Join(err, fmt.Errorf("volume %s already exists", id))
	}
	part := filepath.Join(s.cfg.KeepDir, fillingPrefix+id)
	if err := os.RemoveAll(part); err != nil {
		return err
	}
	s.filled.Store(id, struct{}{})
	err := s.fill(part, id, fill)
	if err != nil {
		return errors.Join(err, os.RemoveAll(part))
	}
	return atomicfile.SyncDir(s.cfg.KeepDir)
}

// StagedFile exists in the directory of a volume that a restore has written, until the volume has its
// name. The backup has the same data, so the leader may delete the volume if no restore binds it.
const StagedFile = "staged"

// MarkStaged creates the StagedFile of a volume. dir is the directory that Fill passes to its callback.
func MarkStaged(dir string) error {
	return os.WriteFile(filepath.Join(filepath.Dir(dir), StagedFile), nil, 0o600)
}

// Filled reports whether Fill has been called for a volume.
func (s *Store) Filled(id string) bool {
	_, filled := s.filled.Load(id)
	return filled
}

func (s *Store) fill(part, id string, fill func(string, int64) error) error {
	data := filepath.Join(part, dataDir)
	if err := os.MkdirAll(data, 0o700); err != nil {
		return err
	}
	free, err := availableBytes(part)
	if err != nil {
		return err
	}
	if err := fill(data, free); err != nil {
		return err
	}
	if err := syncAll(part); err != nil {
		return err
	}
	if err := writeIdentity(part, identity{ID: id, Generation: 1}); err != nil {
		return err
	}
	return os.Rename(part, s.persistent(id))
}

// availableBytes returns how many bytes may be written to the file system of dir.
func availableBytes(dir string) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	return max(0, int64(st.Bavail)-int64(st.Blocks)/reserveDivisor) * st.Bsize, nil
}

// syncAll syncs the file system that contains path.
func syncAll(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := unix.Syncfs(int(dir.Fd())); err != nil {
		return fmt.Errorf("sync file system: %w", err)
	}
	return nil
}

// DropUnfilled removes the leftovers of interrupted Fill calls. It must not run concurrently with
// Fill.
func (s *Store) DropUnfilled() error {
	list, err := os.ReadDir(s.cfg.KeepDir)
	errs := []error{err}
	for _, e := range list {
		if strings.HasPrefix(e.Name(), fillingPrefix) {
			errs = append(errs, os.RemoveAll(filepath.Join(s.cfg.KeepDir, e.Name())))
		}
	}
	return errors.Join(errs...)
}
