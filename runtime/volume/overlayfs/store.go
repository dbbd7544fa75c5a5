// Package overlayfs lets programs write to directories without changing them. The writes go to a Layer,
// which can only be discarded. See "Overlays" in agent/node/DESIGN.md.
package overlayfs

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

var (
	// ErrNoRoom means that a Layer has used up its room, or had none.
	ErrNoRoom = errors.New("the disk has no room for the writes of a rehearsal")
	// ErrLost is the problem of a Layer that is no longer mounted.
	ErrLost = errors.New("the writes of the rehearsal were lost in a restart")
)

// Config lists the directories of a Store.
type Config struct {
	// Dir holds one image for each Layer. Its parent is the agent's data directory.
	Dir string
	// RunDir holds the mounts. It must be on a private tmpfs.
	RunDir string
	// MountsDir contains RunDir and the mounts of all Pods, which are no part of any host path.
	MountsDir string
}

// A Store holds the layers of a node. They outlive it, but not a reboot.
type Store struct {
	cfg Config

	mu     sync.Mutex
	layers map[string]*Layer
}

// Open returns a Store with the layers of its predecessor.
func Open(cfg Config) (*Store, error) {
	images, err := os.ReadDir(cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	s := &Store{cfg: cfg, layers: map[string]*Layer{}}
	for _, image := range images {
		l := newLayer(cfg, image.Name(), maxRoom)
		l.adopt()
		s.layers[image.Name()] = l
	}
	return s, nil
}

// Layer returns the layer with an ID. A new one takes no resources before its first mount.
func (s *Store) Layer(id string) (*Layer, error) {
	if filepath.Base(id) != id || !filepath.IsLocal(id) || strings.HasPrefix(id, ".") {
		return nil, fmt.Errorf("%q is not a valid name for an overlay", id)
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if s.layers[id] == nil {
		s.layers[id] = newLayer(s.cfg, id, maxRoom)
	}
	return s.layers[id], nil
}

func (s *Store) find(id string) *Layer {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.layers[id]
}

// List returns the sorted IDs of all layers. They include the leftovers of an interrupted Check.
func (s *Store) List() []string {
	s.mu.Lock()
	defer s.mu.Unlock()

	return slices.Sorted(maps.Keys(s.layers))
}

// Problem returns why a layer no longer behaves like the real storage, or nil. A problem is final.
func (s *Store) Problem(id string) error {
	l := s.find(id)
	if l == nil {
		return nil
	}
	return l.check()
}

// Discard deletes a layer, if it exists. Remaining users of its mounts still cannot change the real storage.
func (s *Store) Discard(id string) error {
	l := s.find(id)
	if l == nil {
		return nil
	}
	if err := l.discard(); err != nil {
		return fmt.Errorf("discard overlay %s: %w", id, err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	delete(s.layers, id)
	return nil
}

// Close discards all layers.
func (s *Store) Close() error {
	var errs []error
	for _, id := range s.List() {
		errs = append(errs, s.Discard(id))
	}
	return errors.Join(errs...)
}
