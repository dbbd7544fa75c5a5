package volume

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/internal/storage/dupfile"
	"github.com/skein-dev/skein/internal/storage/volumename"
)

// The persistent volume directory may be a separate disk. If that disk is not mounted, the
// directory is empty, and the volumes would appear to have been deleted. To detect a missing disk,
// the same marker is stored both inside the directory and next to it. Each has a duplicate.
// Earlier releases compare the markers byte for byte, so none of the four files has a checksum: a value
// that is found on both sides is intact.

// markFile is the name of the marker inside the persistent volume directory. The path of the outer
// marker is the directory's path with markFile appended.
const markFile = ".id"

// ErrNoDisk is returned while the persistent volume directory is not the one that held the volumes.
var ErrNoDisk = errors.New("the disk with the persistent volumes is not mounted")

// markerPaths returns the files of the inner and of the outer marker.
func markerPaths(keepDir string) (inner, outer []string) {
	path := filepath.Join(keepDir, markFile)
	inner = []string{path, path + dupfile.Suffix}
	outer = []string{keepDir + markFile, keepDir + markFile + dupfile.Suffix}
	return inner, outer
}

// readMarkers returns the values of those files that can be read. The error omits missing files.
func readMarkers(paths []string) (values []string, err error) {
	for _, path := range paths {
		value, readErr := os.ReadFile(path)
		if readErr == nil {
			values = append(values, string(value))
		}
		err = errors.Join(err, ignoreGone(readErr))
	}
	return values, err
}

// commonMarker returns the value of the markers of keepDir, or ErrNoDisk if they do not match. It returns
// fs.ErrNotExist if there have never been any volumes, or the user has removed the outer marker.
func commonMarker(keepDir string) (string, error) {
	inner, outer := markerPaths(keepDir)
	if _, err := os.Lstat(outer[0]); err != nil {
		return "", err
	}

	want, outerErr := readMarkers(outer)
	got, innerErr := readMarkers(inner)
	for _, value := range want {
		if slices.Contains(got, value) {
			return value, nil
		}
	}

	switch {
	case outerErr != nil:
		return "", outerErr
	case innerErr != nil:
		return "", fmt.Errorf("the disk with the persistent volumes cannot be read: %w", innerErr)
	}
	return "", fmt.Errorf("%w at %s; mount it, or remove %s if the data is no longer needed or was moved to another disk", ErrNoDisk, keepDir, outer[0])
}

// checkMarkers returns ErrNoDisk if the markers of keepDir do not match.
func checkMarkers(keepDir string) error {
	if keepDir == "" {
		return nil
	}
	_, err := commonMarker(keepDir)
	return ignoreGone(err)
}

// writeMarkers writes the markers that are missing or damaged, unless the persistent volume directory
// is empty or on another disk.
func (s *Store) writeMarkers() error {
	keepDir := s.cfg.KeepDir
	if keepDir == "" {
		return nil
	}
	s.markMu.Lock()
	defer s.markMu.Unlock()

	id, err := commonMarker(keepDir)
	if errors.Is(err, fs.ErrNotExist) {
		return s.createMarkers()
	}
	if err != nil {
		return nil // Present reports it
	}

	if err := s.storeMarkers(id); err != nil { // the volumes remain usable, also on a full disk
		s.cfg.Logger.Debug("cannot rewrite the markers of the disk", "err", err)
	}
	return nil
}

func (s *Store) createMarkers() error {
	list, err := os.ReadDir(s.cfg.KeepDir)
	isVolume := func(e fs.DirEntry) bool { return e.Name() != volumename.ProjectsDir }
	if err != nil || !slices.ContainsFunc(list, isVolume) {
		return err
	}

	// The inner marker exists if the disk came from another host, or the outer marker was removed.
	inner, _ := markerPaths(s.cfg.KeepDir)
	values, err := readMarkers(inner)
	if len(values) > 0 {
		return s.storeMarkers(values[0])
	}
	if err != nil {
		return err
	}
	return s.storeMarkers(strings.ToLower(rand.Text()) + "\n")
}

// storeMarkers rewrites the files that do not hold id. The outer marker is last, because it enables the
// check.
func (s *Store) storeMarkers(id string) error {
	inner, outer := markerPaths(s.cfg.KeepDir)
	for _, path := range []string{inner[0], inner[1], outer[1], outer[0]} {
		value, readErr := os.ReadFile(path)
		if readErr == nil && string(value) == id {
			continue
		}

		if err := atomicfile.Write(path, []byte(id)); err != nil {
			return err
		}
		if !errors.Is(readErr, fs.ErrNotExist) {
			s.cfg.Logger.Warn("rewrote a marker of the disk that differed from the others", "file", path)
		}
	}
	return nil
}

// Present returns ErrNoDisk if the persistent volume directory is not the one that held the
// volumes.
func (s *Store) Present() error { return checkMarkers(s.cfg.KeepDir) }
