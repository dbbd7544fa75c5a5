// Package dirsnapshot stores the snapshots of a node's host paths and directory volumes, and reverts the
// directories to them. DirectorySnapshotPeerService has the contract, and DESIGN.md the layout on disk.
package dirsnapshot

import (
	"cmp"
	"context"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/internal/keylock"
	"github.com/skein-dev/skein/agent/node/datause"
	"github.com/skein-dev/skein/agent/volume/backup/hostfiles"
	"github.com/skein-dev/skein/agent/volume/dirsnapshot/packs"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A Node runs the Pods that use the directories. node.Node implements it.
type Node interface {
	freeze.Pods
	// DataUses returns the uses of the Pods with a container that is running or starting.
	DataUses(context.Context) ([]datause.Use, error)
	// RetryMounts wakes the Pods that CheckUses has refused.
	RetryMounts()
	// VanishedHostPath returns a path in a directory, or the directory itself, that had files and has vanished.
	VanishedHostPath(dir string) string
	// ForgetHostPaths accepts the present files of the paths that match.
	ForgetHostPaths(match func(path string) bool)
}

// A Config holds the dependencies of a Service.
type Config struct {
	Dir      string   // of the store; it is created when it is first needed
	DataDirs []string // skein's own directories, which no snapshot includes
	Volumes  *replication.Store
	Node     func() Node // not called before Run or the first request
	// Untrusted returns the directories in which containers can create symbolic links.
	Untrusted func() ([]string, error)
	// DockerPaths returns the host paths to which Docker's running containers can write.
	DockerPaths func() ([]string, error)
	// MaxSize is the size in bytes above which a directory gets no snapshot. It defaults to
	// hostfiles.DefaultMaxUndecided.
	MaxSize int64
	Now     func() time.Time
	Logger  *slog.Logger
}

// A Service implements the interface Node of agent/leader/directories. It is safe for concurrent use.
type Service struct {
	cfg     Config
	records *records
	step    func(name string) // precedes each change on a disk; tests interrupt the Service there

	// namespaces is locked while the files or the packs of a namespace's directories are read or written. List
	// and Read need no lock.
	namespaces keylock.Set
	wake       chan struct{} // signals work for Run

	mu       sync.Mutex
	requests map[string]int      // the number of running requests, by namespace
	yieldNow context.CancelFunc  // interrupts the work of Run; may be nil
	lastCall time.Time           // when a request that locks a namespace last ended
	wanted   map[string]*base    // by the key of the tree
	sessions map[string]*session // by namespace
	failures map[string]failure  // of reverts, by namespace
}

// Open returns a Service that holds the directories of unfinished reverts. It changes nothing on the disk.
func Open(cfg Config) (*Service, error) {
	cfg.MaxSize = cmp.Or(cfg.MaxSize, hostfiles.DefaultMaxUndecided)
	s := &Service{
		cfg: cfg, step: func(string) {}, wake: make(chan struct{}, 1),
		requests: map[string]int{}, wanted: map[string]*base{}, sessions: map[string]*session{}, failures: map[string]failure{},
	}

	var err error
	s.records, err = openRecords(cfg.Dir, cfg.Logger, func(name string) { s.step(name) })
	return s, err
}

func (s *Service) treeDir(key string) string { return filepath.Join(s.cfg.Dir, treesDir, key) }

func (s *Service) openPacks(key string) (*packs.Store, error) {
	store, err := packs.Open(s.treeDir(key))
	store.Step = s.step
	return store, err
}

func (s *Service) readHost() (*hostfiles.Host, error) {
	untrusted, err := s.cfg.Untrusted()
	if err != nil {
		return nil, err
	}
	return hostfiles.ReadHost(s.cfg.DataDirs, untrusted)
}

// enter locks a namespace for a request. The work of Run stops until all requests have left.
func (s *Service) enter(ctx context.Context, namespace string) (leave func(), _ error) {
	s.mu.Lock()
	s.requests[namespace]++
	if s.yieldNow != nil {
		s.yieldNow()
	}
	s.mu.Unlock()

	resume := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.requests[namespace]--
		if s.requests[namespace] == 0 {
			delete(s.requests, namespace)
		}
		s.lastCall = s.cfg.Now()
		s.notify()
	}

	unlock, err := s.namespaces.Lock(ctx, []string{namespace})
	if err != nil {
		resume()
		return nil, err
	}
	return func() {
		unlock()
		resume()
	}, nil
}

func (s *Service) notify() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}
