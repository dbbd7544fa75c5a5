// Package replication owns the copies of persistent volumes: how one is made on another
// machine or beside the volume, what of it is on disk, and how it becomes a volume that Pods
// mount. A copy is one moment of the volume, or it does not count. It runs over any
// connection; who keeps copies, when they are made and who owns a volume is decided elsewhere.
package replication

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/atomicfile"
)

// The folders of a store. A volume is the folder dir/ID, as runtime/volume has it.
const (
	copiesDir = ".copies" // by volume
	asideDir  = ".aside"  // by volume and name
	localDir  = ".local"  // a store of copies of this machine's own volumes

	dataDir      = "data"
	identityFile = "volume.json"
	copyFile     = "copy.json"
	indexFile    = "index" // of the data, of a volume or a copy
	partFile     = "part"  // a copy that comes in
	redoFile     = "redo"  // one that is whole, and not in the data yet
)

// Errors that callers branch on. They come back over the connection, too.
var (
	// ErrNoCopy says that there is no whole copy of the volume here.
	ErrNoCopy = errors.New("there is no whole copy of it here")
	// ErrNoVolume says that the volume's own folder is not here, or has no volume.json.
	ErrNoVolume = errors.New("the volume is not here")
	// ErrGeneration says that somebody has data of a later owner. It is never overwritten.
	ErrGeneration = errors.New("there is data of a later owner")
	// ErrOwned says that who should receive a copy has the volume itself. Demote or SetAside
	// it first.
	ErrOwned = errors.New("the volume itself is here")
	// ErrBusy says that the copy is being made, read or promoted. Try again later.
	ErrBusy = errors.New("the copy is in use")
	// ErrFreeze says that the last part of a copy would take, or took, longer than the Pods
	// may be frozen. The last whole copy stays.
	ErrFreeze = errors.New("the Pods would be frozen for too long")
	// ErrFull says that the disk of the copy's node has no room for it.
	ErrFull = errors.New("the disk for the copy is full")
)

// A Store is the copies in one folder: that in which runtime/volume keeps persistent volumes.
// One process has one Store of it at a time.
type Store struct {
	// Present tells why the folder is not the one that had the copies, as its disk is not mounted;
	// nil: it always is.
	Present func() error

	dir  string
	step func(string) // told before each step that writes to a copy; tests fail there

	mu   sync.Mutex
	busy map[string]*use // by volume
	// checked is when the files of a copy were last compared with its index, by volume.
	checked map[string]time.Time
	commits map[string]*groupCommit // by token
}

// Open returns the store of a folder, which need not be there yet. It touches no disk.
func Open(dir string) *Store {
	return &Store{dir: dir, step: func(string) {}, busy: map[string]*use{}, checked: map[string]time.Time{}, commits: map[string]*groupCommit{}}
}

// Local returns a store for copies of this machine's own volumes, beside them. It is another
// one at each call: keep it.
func (s *Store) Local() *Store { return Open(filepath.Join(s.dir, localDir)) }

// A Copy is the state of a copy on disk. The last whole one stays until the next is.
type Copy struct {
	ID         string    `json:"id"`          // the volume's
	Generation int64     `json:"generation"`  // of the owner that it is of
	Number     int64     `json:"number"`      // counts the whole copies that were made here; 0: none is whole yet
	At         time.Time `json:"at,omitzero"` // the moment of the volume that it has, by the owner's clock; of none that is whole: when it was begun
	Bytes      int64     `json:"bytes"`       // of all files' content
	Files      int64     `json:"files"`       // all entries, folders among them
	// Group is what all of the volume was given to last, as volume.json has it.
	Group int64 `json:"group,omitempty"`
	// Damaged is how many files Verify has found to be other than they were sent. The next copy
	// mends them.
	Damaged int64 `json:"damaged,omitempty"`
	// Warning describes the extended attributes that this node's file system could not store.
	Warning string `json:"warning,omitempty"`
	// Index is the digest of the index that was written with it.
	Index digest `json:"index,omitzero"`
}

// A use is someone who reads or changes a copy.
type use struct {
	cancel context.CancelCauseFunc
	done   chan struct{}
}

// take has one caller at a time use the copy of a volume. ctx ends when somebody with a
// stronger claim, a promotion, wants it.
func (s *Store) take(ctx context.Context, id string) (context.Context, func(), error) {
	if err := s.there(); err != nil {
		return nil, nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.busy[id] != nil {
		return nil, nil, fmt.Errorf("copy of volume %s: %w", id, ErrBusy)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	u := &use{cancel: cancel, done: make(chan struct{})}
	s.busy[id] = u
	return ctx, func() {
		cancel(nil)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.busy, id)
		close(u.done)
	}, nil
}

func (s *Store) there() error {
	if s.Present == nil {
		return nil
	}
	return s.Present()
}

// seize is take for who does not wait for others: they are cancelled.
func (s *Store) seize(ctx context.Context, id string) (context.Context, func(), error) {
	for {
		mine, release, err := s.take(ctx, id)
		if !errors.Is(err, ErrBusy) {
			return mine, release, err
		}
		s.mu.Lock()
		u := s.busy[id]
		s.mu.Unlock()
		if u == nil {
			continue
		}
		u.cancel(fmt.Errorf("volume %s goes on from its copy: %w", id, ErrBusy))
		select {
		case <-u.done:
		case <-ctx.Done():
			return nil, nil, context.Cause(ctx)
		}
	}
}

func (s *Store) volume(id string, parts ...string) string {
	return filepath.Join(append([]string{s.dir, id}, parts...)...)
}

func (s *Store) copy(id string, parts ...string) string {
	return filepath.Join(append([]string{s.dir, copiesDir, id}, parts...)...)
}

// Copy returns the state of a copy; ErrNoCopy if there is none, or none that is whole.
func (s *Store) Copy(id string) (Copy, error) {
	if err := plainName(id); err != nil {
		return Copy{}, err
	}
	c, err := s.state(id)
	if err == nil && c.Number == 0 {
		err = fmt.Errorf("copy of volume %s: %w", id, ErrNoCopy)
	}
	return c, err
}

func (s *Store) state(id string) (Copy, error) {
	var c Copy
	path := s.copy(id, copyFile)
	if err := readJSON(path, &c); errors.Is(err, fs.ErrNotExist) {
		return c, fmt.Errorf("copy of volume %s: %w", id, ErrNoCopy)
	} else if err != nil {
		return c, err
	}
	if c.ID != id {
		return c, fmt.Errorf("%s is of volume %q", path, c.ID)
	}
	if _, err := os.Lstat(s.copy(id, dataDir)); errors.Is(err, fs.ErrNotExist) {
		return Copy{ID: id, Generation: c.Generation}, nil // somebody has removed what was whole
	}
	return c, nil
}

// Copies lists the copies, those among them of which none is whole yet (Number 0). One that
// cannot be read is an error beside the others.
func (s *Store) Copies() ([]Copy, error) {
	if err := s.there(); err != nil {
		return nil, err
	}
	list, err := os.ReadDir(filepath.Join(s.dir, copiesDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var out []Copy
	errs := []error{err}
	for _, e := range list {
		if strings.HasPrefix(e.Name(), ".") {
			continue
		}
		c, err := s.state(e.Name())
		if err == nil {
			out = append(out, c)
		} else if !errors.Is(err, ErrNoCopy) {
			errs = append(errs, err)
		}
	}
	return out, errors.Join(errs...)
}

// Read calls use with the folder of the whole copy's data, which nobody changes until it
// returns: who would send the next copy is told ErrBusy. A promotion ends ctx.
func (s *Store) Read(ctx context.Context, id string, use func(ctx context.Context, dir string, c Copy) error) error {
	ctx, release, err := s.take(ctx, id)
	if err != nil {
		return err
	}
	defer release()
	if _, err := s.finish(ctx, id); err != nil {
		return err
	}
	c, err := s.Copy(id)
	if err != nil {
		return err
	}
	return use(ctx, s.copy(id, dataDir), c)
}

// Remove deletes the copy of a volume, whatever state it is in.
func (s *Store) Remove(ctx context.Context, id string) error {
	if err := plainName(id); err != nil {
		return err
	}
	_, release, err := s.seize(ctx, id)
	if err != nil {
		return err
	}
	defer release()
	return removeTree(s.copy(id))
}

// removeTree renames a folder before it removes it, so that half of it never looks whole.
func removeTree(dir string) error {
	gone := filepath.Join(filepath.Dir(dir), ".gone-"+filepath.Base(dir))
	if err := os.RemoveAll(gone); err != nil {
		return err
	}
	if err := os.Rename(dir, gone); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	return os.RemoveAll(gone)
}

// An identity is what volume.json says of a volume. Fields of others are kept.
type identity struct {
	ID         string `json:"id"`
	Generation int64  `json:"generation"`
	Group      int64  `json:"group,omitempty"`
}

// readIdentity reads who the volume in a folder is. A folder without it, or without data, is
// none: its disk may be missing.
func readIdentity(dir, id string) (identity, error) {
	var who identity
	err := readJSON(filepath.Join(dir, identityFile), &who)
	if err == nil {
		_, err = os.Stat(filepath.Join(dir, dataDir))
	}
	if errors.Is(err, fs.ErrNotExist) {
		return who, fmt.Errorf("volume %s: %w", id, ErrNoVolume)
	}
	if err != nil {
		return who, err
	}
	if who.ID != id {
		return who, fmt.Errorf("%s holds volume %q", dir, who.ID)
	}
	return who, nil
}

func readJSON(path string, into any) error {
	body, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(body, into); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

func writeJSON(path string, value any) error {
	body, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return atomicfile.Write(path, body)
}

// plainName refuses what could not be one folder's name.
func plainName(names ...string) error {
	for _, n := range names {
		if n == "" || n[0] == '.' || strings.ContainsAny(n, "/\x00") {
			return fmt.Errorf("%q is no name of a folder", n)
		}
	}
	return nil
}
