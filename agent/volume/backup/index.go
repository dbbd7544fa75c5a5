package backup

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

// indexFile returns the path of the index of a volume's last full backup.
func (b *Backups) indexFile(volume string) string {
	return filepath.Join(b.cfg.Dir, volume+".index")
}

func (b *Backups) readIndex(volume string) (*archive.Index, error) {
	file, err := os.Open(b.indexFile(volume))
	if err != nil {
		return nil, err
	}
	defer file.Close()

	return archive.ReadIndex(file)
}

func (b *Backups) writeIndex(volume string, index *archive.Index) error {
	if err := os.MkdirAll(b.cfg.Dir, 0o700); err != nil {
		return err
	}
	return atomicfile.Replace(b.indexFile(volume), atomicfile.Synced, index.Write)
}

// Forget removes the indexes and caches of volumes that are no longer on this node.
func (b *Backups) Forget(exists func(volume string) bool) error {
	entries, listErr := os.ReadDir(b.cfg.Dir)
	if errors.Is(listErr, fs.ErrNotExist) {
		return nil
	}

	errs := []error{listErr}
	for _, entry := range entries {
		name := entry.Name()
		volume := strings.TrimSuffix(name, filepath.Ext(name))
		if exists(volume) {
			continue
		}

		if err := os.Remove(filepath.Join(b.cfg.Dir, name)); err != nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
