package volume

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// trashPrefix is the name prefix of a deleted persistent volume that is retained for a while.
const trashPrefix = ".deleted-"

// Deleted moves the given persistent volumes to the trash by renaming them. until maps each volume
// ID to the end of its retention time; volumes past that time are removed permanently. No Pod may
// have these volumes mounted. A volume is restored from the trash if a Pod mounts it again.
func (s *Store) Deleted(until map[string]time.Time, now time.Time) error {
	if err := s.Present(); err != nil {
		return err
	}
	var errs []error
	for id, deadline := range until {
		errs = append(errs, s.delete(id, now.After(deadline)))
	}
	return errors.Join(errs...)
}

func (s *Store) delete(id string, expired bool) error {
	if err := validateNames(id); err != nil {
		return err
	}
	trash := filepath.Join(s.cfg.KeepDir, trashPrefix+id)
	if err := os.Rename(s.persistent(id), trash); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if expired {
		if err := s.DropStaged(id); err != nil {
			return err
		}
		// Remove the identity file last, so that Volumes lists the volume until its data is gone.
		if err := os.RemoveAll(filepath.Join(trash, dataDir)); err != nil {
			return err
		}
		return os.RemoveAll(trash)
	}
	return nil
}

// undelete moves a volume out of the trash. It returns fs.ErrNotExist if the volume is not there.
func (s *Store) undelete(id string) error {
	if err := os.Rename(filepath.Join(s.cfg.KeepDir, trashPrefix+id), s.persistent(id)); err != nil {
		return err
	}
	return atomicfile.SyncDir(s.cfg.KeepDir)
}
