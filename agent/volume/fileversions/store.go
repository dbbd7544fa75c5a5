// Package fileversions stores versions of projects' local files on a node's disk.
//
// Each namespace has a directory, which is named after its UID, with one file per version. The file
// contains the version's Attributes and then its content. Its modification time is Version.Stored.
package fileversions

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/project/fileindex"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// incomingDir holds the versions that are being received.
const incomingDir = ".incoming"

// ErrChecksum is returned for content that does not belong to its ID.
var ErrChecksum = errors.New("the content does not match its checksum")

// ID identifies a version within its namespace. It covers the path, because checksums are too short
// to distinguish all files of a project.
func ID(claim, path, sum string) string {
	file := sha256.Sum256([]byte(claim + "/" + path))
	return fmt.Sprintf("%x-%s", file[:16], sum)
}

// Attributes are the permissions and the owner of a version. Their layout is a stored format.
type Attributes struct {
	Mode     uint32
	UID, GID uint32
	HasOwner bool
}

// A Version describes one content of a file.
type Version struct {
	Attributes
	ID   string
	Size int64
	// Stored is when the version was uploaded or saved, by the leader's clock. Copies keep it.
	Stored time.Time
}

// A Store holds the versions on one node. It creates its directory on first use.
type Store struct {
	dir   string
	space func() (size, free int64, err error)

	mu       sync.Mutex        // held while directories change
	prepared bool              // incomingDir exists, and has no files of an earlier agent
	incoming int64             // bytes that are being received
	usage    map[string]*usage // by namespace; an upper bound that saves listing the directory
}

// New returns the Store in a directory.
func New(dir string) *Store {
	s := &Store{dir: dir, usage: map[string]*usage{}}
	s.space = s.diskSpace
	return s
}

// path returns the directory of a namespace, or a file in it.
func (s *Store) path(names ...string) (string, error) {
	for _, name := range names {
		if name == "" || name[0] == '.' || strings.Contains(name, "/") {
			return "", fmt.Errorf("%q is not a valid file name", name)
		}
	}
	return filepath.Join(s.dir, filepath.Join(names...)), nil
}

// Put stores a version durably, or not at all.
func (s *Store) Put(namespace string, v Version, content io.Reader) error {
	path, err := s.path(namespace, v.ID)
	if err != nil {
		return err
	}
	release, err := s.reserve(namespace, v)
	if err != nil {
		return err
	}
	defer release()

	file, err := os.CreateTemp(filepath.Join(s.dir, incomingDir), "")
	if err != nil {
		return err
	}
	err = errors.Join(writeVersion(file, v, content), file.Close())
	if err == nil {
		err = s.install(file.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(file.Name()))
	}
	return atomicfile.SyncDir(filepath.Dir(path))
}

func writeVersion(file *os.File, v Version, content io.Reader) error {
	if err := binary.Write(file, binary.BigEndian, v.Attributes); err != nil {
		return err
	}
	if err := copyVerified(file, io.LimitReader(content, v.Size), v.ID); err != nil {
		return err
	}
	if err := os.Chtimes(file.Name(), v.Stored, v.Stored); err != nil {
		return err
	}
	return file.Sync()
}

func copyVerified(to io.Writer, from io.Reader, id string) error {
	hash := fileindex.NewHash()
	if _, err := io.Copy(to, io.TeeReader(from, hash)); err != nil {
		return err
	}
	if !strings.HasSuffix(id, "-"+hash.String()) {
		return ErrChecksum
	}
	return nil
}

func (s *Store) install(temp, path string) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err := makeDir(filepath.Dir(path)); err != nil {
		return err
	}
	return os.Rename(temp, path)
}

// makeDir creates a directory durably, unless it exists.
func makeDir(dir string) error {
	err := os.Mkdir(dir, 0o700)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(dir))
}

// Read passes the description of a version to begin, and then copies its content to w. It deletes a
// damaged version, so that the leader replaces it with another node's copy.
func (s *Store) Read(namespace, id string, w io.Writer, begin func(Version) error) error {
	path, err := s.path(namespace, id)
	if err != nil {
		return err
	}
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()

	err = readVersion(file, id, w, begin)
	if errors.Is(err, ErrChecksum) {
		return errors.Join(err, os.Remove(path))
	}
	return err
}

func readVersion(file *os.File, id string, w io.Writer, begin func(Version) error) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}
	v := Version{ID: id, Size: info.Size() - int64(binary.Size(Attributes{})), Stored: info.ModTime()}
	if v.Size < 0 {
		return ErrChecksum
	}

	if err := binary.Read(file, binary.BigEndian, &v.Attributes); err != nil {
		return err
	}
	if err := begin(v); err != nil {
		return err
	}
	return copyVerified(w, file, id)
}

// List returns when each version in a namespace was stored, by ID.
func (s *Store) List(namespace string) (map[string]time.Time, error) {
	files, err := s.files(namespace)
	stored := map[string]time.Time{}
	for _, file := range files {
		stored[file.Name()] = file.ModTime()
	}
	return stored, err
}

func (s *Store) files(namespace string) ([]fs.FileInfo, error) {
	dir, err := s.path(namespace)
	if err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, ignoreMissing(err)
	}

	var files []fs.FileInfo
	for _, entry := range entries {
		info, err := entry.Info()
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		files = append(files, info)
	}
	return files, nil
}

// Delete deletes those of the versions that were stored before a time.
func (s *Store) Delete(namespace string, ids []string, before time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, id := range ids {
		path, err := s.path(namespace, id)
		if err != nil {
			return err
		}

		info, err := os.Stat(path)
		if err == nil && info.ModTime().Before(before) {
			err = os.Remove(path)
		}
		if ignoreMissing(err) != nil {
			return err
		}
	}
	return nil
}

// Namespaces returns the UIDs of the namespaces that have stored versions.
func (s *Store) Namespaces() ([]string, error) {
	entries, err := os.ReadDir(s.dir)
	var namespaces []string
	for _, entry := range entries {
		if entry.Name() != incomingDir {
			namespaces = append(namespaces, entry.Name())
		}
	}
	return namespaces, ignoreMissing(err)
}

// DeleteNamespace deletes all versions of a namespace.
func (s *Store) DeleteNamespace(namespace string) error {
	dir, err := s.path(namespace)
	if err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.usage, namespace)
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	return s.prepare() // an interrupted upload may have belonged to the namespace
}

// prepare creates the store's directories, and deletes what an earlier agent was receiving. The caller
// holds s.mu.
func (s *Store) prepare() error {
	if s.prepared {
		return nil
	}

	incoming := filepath.Join(s.dir, incomingDir)
	if err := makeDir(s.dir); err != nil {
		return err
	}
	if err := os.RemoveAll(incoming); err != nil {
		return err
	}
	if err := makeDir(incoming); err != nil {
		return err
	}
	s.prepared = true
	return nil
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
