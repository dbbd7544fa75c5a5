// Package dockervolume passes the directories of volumes between a node and its Docker engine, and keeps a
// read-only view of each in Docker's directory while skein has it.
//
// The records of the projects (package dockerproject) name the volumes, and their phases decide what the
// node may do. While no record has such a volume, the package has no timer.
package dockervolume

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/volume/dockervolume/view"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// Replica is the node's local state.
type Replica interface {
	Store() *state.Store
	SyncedC() <-chan struct{}
}

// A Store has the node's directory volumes. See volume.Store, which implements it.
type Store interface {
	DataPath(id string) string
	Scratch(name string) string
	Admit(id string, fill func() error) error
	Surrender(ctx context.Context, id string, generation int64, take func() error) error
}

// Views are the views of a host. See view.Host, which implements it.
type Views interface {
	List() ([]view.View, error)
	Show(v view.View, aside string) error
	Remove(v view.View) error
}

// Config configures a Service.
type Config struct {
	Node    string
	Cluster func() string // returns the cluster's ID
	Replica Replica
	Store   Store // may be nil
	Views   Views // may be nil
	// VolumeDir has the volumes of Store, and SharedDir those that projects share.
	VolumeDir, SharedDir string
	// Readers returns the host paths that the running containers of skein and of a Docker engine have mounted.
	Readers func(ctx context.Context, engineRoot string) []dockerproject.Reader
	// Report sends the leader an addition to the status of a namespace's record.
	Report func(ctx context.Context, namespace string, status *dockerproject.Status) error

	Now    func() time.Time
	Logger *slog.Logger
}

// A Service acts on the volumes in the records of one node.
type Service struct {
	cfg   Config
	log   *slog.Logger
	syncC notify.Signal

	// turn is held during a step, and from before that reads its record.
	turn   chan struct{}
	copies copies // guarded by turn

	mu     sync.Mutex
	active string // the namespace of the running step

	viewsMu sync.Mutex // held while the views are synced, and from before that reads the records
}

// New returns a Service. Call Run to start it.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, log: cfg.Logger.With("component", "dockervolume"), syncC: notify.New(), turn: make(chan struct{}, 1), copies: copies{}}
}

// Directories returns Config.VolumeDir and Config.SharedDir, or nothing if the node cannot take volumes.
func (s *Service) Directories() (volumes, shared string) {
	if s.cfg.Store == nil {
		return "", ""
	}
	return s.cfg.VolumeDir, s.cfg.SharedDir
}

func (s *Service) acquire(ctx context.Context, namespace string) (release func(), _ error) {
	select {
	case s.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}

	s.setActive(namespace)
	return func() {
		s.setActive("")
		<-s.turn
	}, nil
}

func (s *Service) setActive(namespace string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.active = namespace
}

func (s *Service) isActive(namespace string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.active == namespace
}

// Await returns once no step runs that is based on earlier records of the namespaces, and their views are
// those of the records.
func (s *Service) Await(ctx context.Context, namespaces []string) error {
	if slices.ContainsFunc(namespaces, s.isActive) {
		release, err := s.acquire(ctx, "")
		if err != nil {
			return err
		}
		release()
	}

	_, err := s.syncViews()
	return err
}

// Progress receives the state of a step. Its functions may be called concurrently.
type Progress struct {
	Copied func(bytes int64)
	Notice func(text string)
}

// Do performs a step on the local volumes of a project.
func (s *Service) Do(ctx context.Context, namespace string, step dockerproject.Step, progress Progress) error {
	release, err := s.acquire(ctx, namespace)
	if err != nil {
		return err
	}
	defer release()
	defer s.syncC.Notify()

	p, err := object.DockerProjectOf(s.cfg.Replica.Store(), namespace)
	switch {
	case err != nil:
		return err
	case p == nil || p.Node != s.cfg.Node || s.cfg.Store == nil:
		return fmt.Errorf("node %s has no volumes of Docker's project %s", s.cfg.Node, namespace)
	case !p.Phase.Allows(step):
		return fmt.Errorf("the move of project %s is in the phase %s, which has no step %.40q", namespace, p.Phase, step)
	}

	t := &transfer{Service: s, project: p, progress: progress}
	for _, v := range p.Volumes {
		if !v.IsLocal() {
			continue
		}
		if err := t.do(ctx, step, v); err != nil {
			return fmt.Errorf("volume %s: %w", v.Title(), err)
		}
	}
	return nil
}

// directoryOf returns the directory of a local volume, without a copier.
func (s *Service) directoryOf(p *dockerproject.Project, v dockerproject.Volume) (*directory, error) {
	d := &directory{docker: v.Path, aside: asideName(v.Path, p.Attempt)}
	if v.Shared == "" {
		d.own = s.cfg.Store.DataPath(v.ID)
		d.incoming = s.cfg.Store.Scratch("docker-" + p.Namespace + "." + v.Claim)
		return d, nil
	}

	home := filepath.Dir(v.Shared)
	if filepath.Dir(home) != s.cfg.SharedDir {
		return nil, fmt.Errorf("%s is not in %s", v.Shared, s.cfg.SharedDir)
	}
	d.own = v.Shared
	d.incoming = filepath.Join(s.cfg.SharedDir, "."+filepath.Base(home)+".copy")
	return d, nil
}

func asideName(path, suffix string) string { return path + ".before-skein-" + suffix }

// mkdirAll creates a directory and its parent durably. Only root can enter them, as in Docker's directory.
func mkdirAll(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	parent := filepath.Dir(dir)
	return errors.Join(atomicfile.SyncDir(parent), atomicfile.SyncDir(filepath.Dir(parent)))
}
