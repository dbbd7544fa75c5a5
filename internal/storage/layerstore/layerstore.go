// Package layerstore stores the writable layers of Compose services on a node. A layer has the files
// that a container has written outside its mounts, as the upper directory of an overlay.
//
// The agent gives layers to Pods. A move copies them from and to Docker, whose layers have the same format.
package layerstore

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/internal/storage/dirlock"
)

const recordFile = "layer.json"

// A Layer is the record of one layer.
type Layer struct {
	Namespace string `json:"-"`
	ID        string `json:"-"`

	Container string `json:"container"` // its name in the Pod
	Image     string `json:"image"`     // the digest; no Pod takes a layer without one
	Replica   int    `json:"replica,omitempty"`
	// Owner is the UID of the workload. Any workload of the namespace may take a layer without one.
	Owner string `json:"owner,omitempty"`

	Pod   string    `json:"pod,omitempty"` // the UID of the last one that took it
	Taken time.Time `json:"taken,omitzero"`
	Trial string    `json:"trial,omitempty"` // during which it was created

	// Discarded keeps all further Pods from taking it.
	Discarded bool `json:"discarded,omitempty"`
	// Obsolete is since when no Pod is expected to take it.
	Obsolete time.Time `json:"obsolete,omitzero"`

	Docker Counterpart `json:"docker,omitzero"`
}

// A Counterpart is the container in Docker from which a layer has come, or to which it goes.
type Counterpart struct {
	ID string `json:"id"`
	// Given is when it got all files. If it has started since, its files are the newer ones.
	Given time.Time `json:"given,omitzero"`
}

// A Store is a directory with one subdirectory for each namespace.
type Store struct{ Dir string }

// In returns the Store in an agent's data directory.
func In(dataDir string) Store { return Store{Dir: filepath.Join(dataDir, "layers")} }

func (s Store) dirOf(l *Layer) string { return filepath.Join(s.Dir, l.Namespace, l.ID) }

// Files returns the upper directory of a layer.
func (s Store) Files(l *Layer) string { return filepath.Join(s.dirOf(l), "files") }

// Work returns the overlay's work directory.
func (s Store) Work(l *Layer) string { return filepath.Join(s.dirOf(l), "work") }

// Namespaces returns those that have had a layer.
func (s Store) Namespaces() (names []string, _ error) {
	entries, err := os.ReadDir(s.Dir)
	for _, entry := range entries {
		if entry.IsDir() {
			names = append(names, entry.Name())
		}
	}
	return names, ignoreMissing(err)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// List returns the layers of a namespace. It omits one whose record is damaged.
func (s Store) List(namespace string) (layers []*Layer, _ error) {
	entries, err := os.ReadDir(filepath.Join(s.Dir, namespace))
	if err != nil {
		return nil, ignoreMissing(err)
	}

	for _, entry := range entries {
		l := &Layer{Namespace: namespace, ID: entry.Name()}
		data, err := os.ReadFile(filepath.Join(s.dirOf(l), recordFile))
		if ignoreMissing(err) != nil {
			return nil, err
		}
		if json.Unmarshal(data, l) == nil {
			layers = append(layers, l)
		}
	}
	return layers, nil
}

// Edit calls edit with the layers of a namespace, while no other caller can change their records.
func (s Store) Edit(ctx context.Context, namespace string, edit func([]*Layer) error) error {
	dir := filepath.Join(s.Dir, namespace)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	unlock, err := dirlock.Lock(ctx, dir)
	if err != nil {
		return err
	}
	defer unlock()

	layers, err := s.List(namespace)
	if err != nil {
		return err
	}
	return edit(layers)
}

// Put stores a record durably, and creates the layer's directories. It must be called within Edit.
func (s Store) Put(l *Layer) error {
	_, missing := os.Lstat(s.dirOf(l))
	for _, dir := range []string{s.Files(l), s.Work(l)} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
	}

	data, err := json.Marshal(l)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(filepath.Join(s.dirOf(l), recordFile), data); err != nil {
		return err
	}
	if missing == nil {
		return nil
	}
	return errors.Join(atomicfile.SyncDir(filepath.Dir(s.dirOf(l))), atomicfile.SyncDir(s.Dir))
}

// Forget deletes a record. It must be called within Edit. Collect then deletes the files.
func (s Store) Forget(l *Layer) error {
	if err := os.Remove(filepath.Join(s.dirOf(l), recordFile)); err != nil {
		return err
	}
	return atomicfile.SyncDir(s.dirOf(l)) // a part of the files must not come back as a layer
}

// Collect deletes the files of a namespace that have no record.
func (s Store) Collect(ctx context.Context, namespace string) error {
	const garbage = ".deleted"
	dir := filepath.Join(s.Dir, namespace)

	// Only the renames need the lock.
	var errs []error
	err := s.Edit(ctx, namespace, func([]*Layer) error {
		entries, err := os.ReadDir(dir)
		for _, entry := range entries {
			path := filepath.Join(dir, entry.Name())
			_, err := os.Lstat(filepath.Join(path, recordFile))
			if errors.Is(err, fs.ErrNotExist) && filepath.Ext(path) != garbage {
				errs = append(errs, os.Rename(path, path+garbage))
			}
		}
		return err
	})
	if err != nil {
		return err
	}

	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if filepath.Ext(entry.Name()) == garbage {
			errs = append(errs, os.RemoveAll(filepath.Join(dir, entry.Name())))
		}
	}
	return errors.Join(append(errs, err)...)
}
