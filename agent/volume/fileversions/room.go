package fileversions

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/headroom"
)

// Grace is how long a version is kept although no release lists it yet.
const Grace = time.Hour

// The limits of one namespace on one node.
const (
	maxVersions    = 50_000
	maxDiskPercent = 25
)

// ErrNoRoom is returned for a version that exceeds the limits of the disk or of its namespace.
var ErrNoRoom = errors.New("no room for more versions of local files")

type usage struct{ versions, bytes int64 }

func (u *usage) admits(v Version, maxBytes int64) bool {
	return u.versions < maxVersions && v.Size <= maxBytes-u.bytes
}

// reserve accounts for a version that is about to be received.
func (s *Store) reserve(namespace string, v Version) (release func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err := s.prepare(); err != nil {
		return nil, err
	}
	size, free, err := s.space()
	if err != nil {
		return nil, err
	}
	if v.Size > free-s.incoming-headroom.ForWrites(size) {
		return nil, fmt.Errorf("%w: the disk is almost full", ErrNoRoom)
	}

	maxBytes := size / 100 * maxDiskPercent
	used := s.usage[namespace]
	if used == nil || !used.admits(v, maxBytes) {
		used, err = s.makeRoom(namespace, v, maxBytes)
		if err != nil {
			return nil, err
		}
		s.usage[namespace] = used
	}

	used.versions++
	used.bytes += v.Size
	s.incoming += v.Size
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.incoming -= v.Size
	}, nil
}

// makeRoom deletes the oldest versions of a namespace if v then fits, and returns the remaining usage.
// A full history must not block the next release.
func (s *Store) makeRoom(namespace string, v Version, maxBytes int64) (*usage, error) {
	files, err := s.files(namespace)
	if err != nil {
		return nil, err
	}
	files = slices.DeleteFunc(files, func(file fs.FileInfo) bool { return file.Name() == v.ID })
	slices.SortFunc(files, func(a, b fs.FileInfo) int { return a.ModTime().Compare(b.ModTime()) })

	used := &usage{versions: int64(len(files)), bytes: s.incoming}
	for _, file := range files {
		used.bytes += file.Size()
	}

	evicted := 0
	for !used.admits(v, maxBytes) {
		if evicted == len(files) || v.Stored.Sub(files[evicted].ModTime()) < Grace {
			return nil, fmt.Errorf("%w: a project may store %d versions, in %d%% of the disk", ErrNoRoom, maxVersions, maxDiskPercent)
		}
		used.versions--
		used.bytes -= files[evicted].Size()
		evicted++
	}

	for _, file := range files[:evicted] {
		if err := os.Remove(filepath.Join(s.dir, namespace, file.Name())); err != nil {
			return nil, err
		}
	}
	return used, nil
}

func (s *Store) diskSpace() (size, free int64, err error) {
	var stat unix.Statfs_t
	if err := unix.Statfs(s.dir, &stat); err != nil {
		return 0, 0, &fs.PathError{Op: "statfs", Path: s.dir, Err: err}
	}
	return int64(stat.Blocks) * stat.Bsize, int64(stat.Bavail) * stat.Bsize, nil
}
