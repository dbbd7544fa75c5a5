package backup

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// maxStateAge is how long the state of a directory that is no longer backed up is kept.
const maxStateAge = 60 * 24 * time.Hour

// A stateStore is a directory with the states of archive.Builders, one for each source and each of its
// latest destinations. They are only caches.
type stateStore string

func (s stateStore) prefix(source string) string {
	return fmt.Sprintf("%.16x", sha256.Sum256([]byte(source))) + cacheInfix
}

// read returns nil if there is no state.
func (s stateStore) read(source, scheme string) ([]byte, error) {
	state, err := os.ReadFile(filepath.Join(string(s), s.prefix(source)+scheme))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return state, err
}

func (s stateStore) write(source, scheme string, state []byte, now time.Time) error {
	if err := os.MkdirAll(string(s), 0o700); err != nil {
		return err
	}
	if err := atomicfile.WriteUnsynced(filepath.Join(string(s), s.prefix(source)+scheme), state); err != nil {
		return err
	}
	return s.removeOld(s.prefix(source), now)
}

// removeOld keeps the maxCaches newest states with a prefix, and removes all that have expired.
func (s stateStore) removeOld(prefix string, now time.Time) error {
	entries, err := os.ReadDir(string(s))
	if err != nil {
		return err
	}

	var files []fs.FileInfo
	for _, entry := range entries {
		if info, err := entry.Info(); err == nil { // otherwise another backup has removed it
			files = append(files, info)
		}
	}
	slices.SortFunc(files, func(a, b fs.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })

	var errs []error
	kept := 0
	for _, file := range files {
		isOwn := strings.HasPrefix(file.Name(), prefix)
		if isOwn {
			kept++
		}
		isSurplus := isOwn && kept > maxCaches
		if isSurplus || now.Sub(file.ModTime()) > maxStateAge {
			errs = append(errs, os.RemoveAll(filepath.Join(string(s), file.Name())))
		}
	}
	return errors.Join(errs...)
}
