package volume

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/skein-dev/skein/internal/atomicfile"
)

// The persistent volume directory may be a separate disk. If that disk is not mounted, the
// directory is empty, and the volumes would appear to have been deleted. To detect a missing disk,
// the same marker is stored both inside the directory and next to it.

// markFile is the name of the marker inside the persistent volume directory. The path of the outer
// marker is the directory's path with markFile appended.
const markFile = ".id"

// ErrNoDisk is returned while the persistent volume directory is not the one that held the volumes.
var ErrNoDisk = errors.New("the disk with the persistent volumes is not mounted")

// checkMarkers returns ErrNoDisk if the markers of keepDir do not match.
func checkMarkers(keepDir string) error {
	if keepDir == "" {
		return nil
	}
	want, err := os.ReadFile(keepDir + markFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // there have never been any volumes
	}
	if err != nil {
		return err
	}
	got, err := os.ReadFile(filepath.Join(keepDir, markFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("the disk with the persistent volumes cannot be read: %w", err)
	}
	if !bytes.Equal(got, want) {
		return fmt.Errorf("%w at %s; mount it, or remove %s if the data is no longer needed or was moved to another disk", ErrNoDisk, keepDir, keepDir+markFile)
	}
	return nil
}

// writeMarkers writes the markers if they do not exist yet and the persistent volume directory is not
// empty.
func (s *Store) writeMarkers() error {
	keepDir := s.cfg.KeepDir
	if keepDir == "" {
		return nil
	}
	s.markMu.Lock()
	defer s.markMu.Unlock()
	if _, err := os.Lstat(keepDir + markFile); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	list, err := os.ReadDir(keepDir)
	if err != nil || len(list) == 0 {
		return err
	}
	id, err := os.ReadFile(filepath.Join(keepDir, markFile)) // may exist if the disk came from another host, or the outer marker was removed
	if errors.Is(err, fs.ErrNotExist) {
		id = []byte(strings.ToLower(rand.Text()) + "\n")
		err = atomicfile.Write(filepath.Join(keepDir, markFile), id)
	}
	if err != nil {
		return err
	}
	return atomicfile.Write(keepDir+markFile, id)
}

// Present returns ErrNoDisk if the persistent volume directory is not the one that held the
// volumes.
func (s *Store) Present() error { return checkMarkers(s.cfg.KeepDir) }
