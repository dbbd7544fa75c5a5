// Package replication maintains replicas of persistent volumes. It transfers a volume to another
// node or to a local store, manages replicas on disk, and promotes them to volumes that Pods can
// mount. A replica is usable only if it represents a single point in time. The protocol runs over
// any connection. The caller decides where replicas are kept, when they are updated and which node
// owns a volume.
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

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/internal/storage/dupfile"
)

// Names within a store. A volume is the directory dir/ID, as laid out by runtime/volume.
const (
	replicasDir   = ".copies" // by volume ID
	quarantineDir = ".aside"  // by volume ID and name
	localDir      = ".local"  // a store for replicas of this node's own volumes

	dataDir      = "data"
	identityFile = "volume.json"
	replicaFile  = "copy.json"
	indexFile    = "index" // index of a volume's or replica's data
	partFile     = "part"  // an update that is being received
	redoFile     = "redo"  // a committed update that has not been applied yet
)

// Errors that callers can test for. They are preserved across the connection.
var (
	// ErrNoReplica means that this node has no complete replica of the volume.
	ErrNoReplica = errors.New("no complete replica on this node")
	// ErrNoVolume means that the volume's directory is missing or has no volume.json.
	ErrNoVolume = errors.New("the volume is not on this node")
	// ErrGeneration means that data from a later owner exists. Such data is never overwritten.
	ErrGeneration = errors.New("data from a later owner exists")
	// ErrOwned means that the receiver has the volume itself. Call Demote or Quarantine first.
	ErrOwned = errors.New("this node has the volume itself")
	// ErrBusy means that the replica is being updated, read or promoted. Try again later.
	ErrBusy = errors.New("the replica is in use")
	// ErrFreeze means that the final pass would take, or took, longer than the Pods may be frozen.
	// The last complete replica remains.
	ErrFreeze = errors.New("the Pods would be frozen for too long")
	// ErrFull means that the receiver's disk has no space for the replica.
	ErrFull = errors.New("the replica's disk is full")
)

// Store manages the replicas in the directory where runtime/volume keeps persistent volumes. A
// process must have only one Store per directory at a time.
type Store struct {
	// Present, if not nil, returns an error while the directory's disk is not mounted.
	Present func() error
	// Locate, if not nil, finds the volumes to send that are stored outside the directory. It
	// returns the zero value for the others.
	Locate func(id string) (Location, error)
	// NoReserve lets replicas fill the file system.
	NoReserve bool

	dir  string
	step func(string) // called before each write to a replica; tests inject failures here

	mu   sync.Mutex
	busy map[string]*holder // by volume ID
	// checked is when each replica's files were last compared with its index, by volume ID.
	checked map[string]time.Time
	commits map[string]*groupCommit // by token
}

// A Location is where a volume outside a Store is. Such a volume has no generation of its own.
type Location struct {
	Dir   string // contains the data directory and the identity file
	Index string // the file that caches the volume's index, if any
}

// Open returns the store for dir, which need not exist yet. It does not access the disk.
func Open(dir string) *Store {
	return &Store{dir: dir, step: func(string) {}, busy: map[string]*holder{}, checked: map[string]time.Time{}, commits: map[string]*groupCommit{}}
}

// Local returns a store for local replicas of this node's own volumes. Each call returns a new
// Store, so call it once and keep the result.
func (s *Store) Local() *Store { return Open(filepath.Join(s.dir, localDir)) }

// Replica is the state of a replica on disk. The last complete version remains until the next one
// is complete.
type Replica struct {
	ID         string    `json:"id"`          // volume ID
	Generation int64     `json:"generation"`  // generation of the owner that sent it
	Number     int64     `json:"number"`      // number of completed updates on this node; 0 if incomplete
	At         time.Time `json:"at,omitzero"` // point in time by the owner's clock; if incomplete, when the transfer started
	Bytes      int64     `json:"bytes"`       // total size of the files
	Files      int64     `json:"files"`       // number of entries, including directories
	// Group is the fsGroup that was last applied to the volume, as in volume.json.
	Group int64 `json:"group,omitempty"`
	// Damaged is the number of files that Verify found to differ from what was sent. The next
	// transfer repairs them.
	Damaged int64 `json:"damaged,omitempty"`
	// Warning describes the extended attributes that this node's file system could not store.
	Warning string `json:"warning,omitempty"`
	// Index is the digest of the replica's index.
	Index digest `json:"index,omitzero"`
}

// holder is the operation that is currently using a replica.
type holder struct {
	cancel context.CancelCauseFunc
	done   chan struct{}
}

// acquire takes exclusive use of a volume's replica, or returns ErrBusy. The returned context is
// canceled if another operation, such as a promotion, preempts the caller.
func (s *Store) acquire(ctx context.Context, id string) (context.Context, func(), error) {
	if err := s.checkPresent(); err != nil {
		return nil, nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.busy[id] != nil {
		return nil, nil, fmt.Errorf("replica of volume %s: %w", id, ErrBusy)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	u := &holder{cancel: cancel, done: make(chan struct{})}
	s.busy[id] = u
	return ctx, func() {
		cancel(nil)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.busy, id)
		close(u.done)
	}, nil
}

func (s *Store) checkPresent() error {
	if s.Present == nil {
		return nil
	}
	return s.Present()
}

// preempt is like acquire, but cancels the current holder and waits for it to release the replica.
func (s *Store) preempt(ctx context.Context, id string) (context.Context, func(), error) {
	for {
		heldCtx, release, err := s.acquire(ctx, id)
		if !errors.Is(err, ErrBusy) {
			return heldCtx, release, err
		}
		s.mu.Lock()
		u := s.busy[id]
		s.mu.Unlock()
		if u == nil {
			continue
		}
		u.cancel(fmt.Errorf("volume %s is failing over to its replica: %w", id, ErrBusy))
		select {
		case <-u.done:
		case <-ctx.Done():
			return nil, nil, context.Cause(ctx)
		}
	}
}

func (s *Store) volumePath(id string, parts ...string) string {
	return filepath.Join(append([]string{s.dir, id}, parts...)...)
}

func (s *Store) replicaPath(id string, parts ...string) string {
	return filepath.Join(append([]string{s.dir, replicasDir, id}, parts...)...)
}

// Replica returns the state of a replica, or ErrNoReplica if it is missing or incomplete.
func (s *Store) Replica(id string) (Replica, error) {
	if err := validateNames(id); err != nil {
		return Replica{}, err
	}
	c, err := s.state(id)
	if err == nil && c.Number == 0 {
		err = fmt.Errorf("replica of volume %s: %w", id, ErrNoReplica)
	}
	return c, err
}

func (s *Store) state(id string) (Replica, error) {
	var c Replica
	path := s.replicaPath(id, replicaFile)
	if err := readState(path, &c); errors.Is(err, fs.ErrNotExist) {
		return c, fmt.Errorf("replica of volume %s: %w", id, ErrNoReplica)
	} else if err != nil {
		return c, err
	}
	if c.ID != id {
		return c, fmt.Errorf("%s belongs to volume %q", path, c.ID)
	}
	if _, err := os.Lstat(s.replicaPath(id, dataDir)); errors.Is(err, fs.ErrNotExist) {
		return Replica{ID: id, Generation: c.Generation}, nil // the data was removed externally
	}
	return c, nil
}

// Replicas lists the replicas, including incomplete ones (Number 0). If a replica cannot be read,
// it returns the others together with an error.
func (s *Store) Replicas() ([]Replica, error) {
	if err := s.checkPresent(); err != nil {
		return nil, err
	}
	list, err := os.ReadDir(filepath.Join(s.dir, replicasDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var out []Replica
	errs := []error{err}
	for _, e := range list {
		if strings.HasPrefix(e.Name(), ".") {
			continue
		}
		c, err := s.state(e.Name())
		if err == nil {
			out = append(out, c)
		} else if !errors.Is(err, ErrNoReplica) {
			errs = append(errs, err)
		}
	}
	return out, errors.Join(errs...)
}

// Read calls use with the data directory of a complete replica. The data does not change until use
// returns, because incoming transfers fail with ErrBusy. A promotion cancels ctx.
func (s *Store) Read(ctx context.Context, id string, use func(ctx context.Context, dir string, c Replica) error) error {
	ctx, release, err := s.acquire(ctx, id)
	if err != nil {
		return err
	}
	defer release()
	if _, err := s.finish(ctx, id); err != nil {
		return err
	}
	c, err := s.Replica(id)
	if err != nil {
		return err
	}
	return use(ctx, s.replicaPath(id, dataDir), c)
}

// Remove deletes the replica of a volume, in any state.
func (s *Store) Remove(ctx context.Context, id string) error {
	if err := validateNames(id); err != nil {
		return err
	}
	_, release, err := s.preempt(ctx, id)
	if err != nil {
		return err
	}
	defer release()
	return removeTree(s.replicaPath(id))
}

// removeTree renames a directory before removing it, so that a partly removed one never looks
// complete.
func removeTree(dir string) error {
	tmp := filepath.Join(filepath.Dir(dir), ".gone-"+filepath.Base(dir))
	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	if err := os.Rename(dir, tmp); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	return os.RemoveAll(tmp)
}

// identity is the content of volume.json, including fields that only runtime/volume uses.
type identity struct {
	ID         string `json:"id"`
	Generation int64  `json:"generation"`
	Group      int64  `json:"group,omitempty"`
}

// readIdentity reads the identity of the volume in dir. It returns ErrNoVolume if the identity or
// the data is missing, which may mean that the disk is not mounted.
func readIdentity(dir, id string) (identity, error) {
	var ident identity
	err := readJSON(filepath.Join(dir, identityFile), &ident)
	if err == nil {
		_, err = os.Stat(filepath.Join(dir, dataDir))
	}
	if errors.Is(err, fs.ErrNotExist) {
		return ident, fmt.Errorf("volume %s: %w", id, ErrNoVolume)
	}
	if err != nil {
		return ident, err
	}
	if ident.ID != id {
		return ident, fmt.Errorf("%s contains volume %q", dir, ident.ID)
	}
	return ident, nil
}

// readState reads a replicaFile, or its duplicate. The next sync rewrites both.
func readState(path string, c *Replica) error {
	body, err := dupfile.At(path, json.Valid).Read()
	if err != nil {
		return err
	}
	if err := json.Unmarshal(body, c); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

func writeState(path string, c Replica) error {
	body, err := json.Marshal(c)
	if err != nil {
		return err
	}
	return dupfile.At(path, json.Valid).Write(body)
}

func readJSON(path string, v any) error {
	body, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(body, v); err != nil {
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

// validateNames returns an error unless each name is a single, non-hidden path element.
func validateNames(names ...string) error {
	for _, n := range names {
		if n == "" || n[0] == '.' || strings.ContainsAny(n, "/\x00") {
			return fmt.Errorf("%q is not a valid directory name", n)
		}
	}
	return nil
}
