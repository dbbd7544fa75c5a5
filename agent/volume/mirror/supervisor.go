// Package mirror manages a node's copies of mirrored volumes. It keeps the mirror process running
// and configured, relays between that process and the leader, and mounts the volumes whose primary
// is this node. runtime/volume/mirror/DESIGN.md describes the design.
package mirror

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"os"
	"reflect"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/mirrorstate"
	"github.com/skein-dev/skein/internal/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

// Leader is the leader's side of mirrored volumes.
type Leader interface {
	ProposeMirror(context.Context, *skeinv1.ProposeMirrorRequest) (*skeinv1.ProposeMirrorResponse, error)
	ReportMirrors(context.Context, *skeinv1.ReportMirrorsRequest) (*skeinv1.ReportMirrorsResponse, error)
}

// Pods are the Pods of this node.
type Pods interface {
	// VolumeUsed reports whether a Pod uses the volume or may be about to.
	VolumeUsed(ctx context.Context, id string) (bool, error)
	// VolumeChanged wakes the Pods that use a volume.
	VolumeChanged(id string)
}

// Config holds the dependencies of a Supervisor.
type Config struct {
	Name string // this node's name
	// Images is the directory of the copies, and RunDir a directory in memory. Neither is created
	// until the node has a mirrored volume.
	Images, RunDir string
	// DiskPresent returns an error while the disk that holds Images is not mounted.
	DiskPresent  func() error
	ShimDir      string
	CgroupParent string
	// Program is the binary that runs the mirror process. It defaults to the running binary.
	Program string

	Store  *state.Store // the node's local state
	Synced <-chan struct{}
	// Leader returns the name of the current leader and a client for it.
	Leader    func() (string, Leader)
	Identity  func() identity.Delegation
	Pods      Pods
	Converter Converter
	// PrepareImage pulls and unpacks a container image.
	PrepareImage func(ctx context.Context, reference, digest string) error
	// LeaseGroups returns the cgroups to which a Pod's lease applies.
	LeaseGroups func(pod string) ([]string, error)
	Now         func() time.Time
	Logger      *slog.Logger
}

// A Supervisor manages the copies on one node. It is also their volume.Backend.
type Supervisor struct {
	cfg    Config
	log    *slog.Logger
	wake   notify.Signal // for Run
	report notify.Signal
	needed notify.Signal // the mirror process may have to be started
	pull   notify.Signal // the standby images have changed

	starting sync.Mutex // held while copies are prepared or discarded

	mu       sync.Mutex
	assigned map[string]storage.NodeMirror // nil until the local state is synced
	deleted  map[string]time.Time
	onDisk   map[string]bool   // by volume ID, as of the last scan
	problems map[string]string // by volume ID: why a copy cannot be started
	desired  *process.Desired
	client   *client // nil while there is no connection to the mirror process
	// copies is the status from the mirror process. It is nil while that is unknown, and empty if
	// there is no process.
	copies      map[string]mirrorstate.Status
	mounts      map[string]*mount
	conversions map[string]*conversion
	// When the host shuts down, the volumes are first unmounted, and then the copies are stopped.
	unmounting, stopped bool
	changed             chan struct{} // closed and replaced when copies changes
}

// New returns a Supervisor. Call Run to start it.
func New(cfg Config) *Supervisor {
	cfg.Program = cmp.Or(cfg.Program, "/proc/self/exe")
	return &Supervisor{
		cfg: cfg, log: cfg.Logger.With("component", "mirror"), wake: notify.New(), report: notify.New(), needed: notify.New(),
		pull: notify.New(), mounts: map[string]*mount{}, conversions: map[string]*conversion{}, changed: make(chan struct{}),
	}
}

// syncInterval is how often a node with mirrored volumes checks its mounts and its certificate.
const syncInterval = 2 * time.Second

// Run supervises until ctx is done. The mirror process and the mounts remain.
func (s *Supervisor) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { s.keepProcess(ctx); return nil })
	group.Go(func() error {
		select {
		case <-ctx.Done():
			return nil
		case <-s.cfg.Synced:
		}
		group.Go(func() error { s.sendReports(ctx); return nil })
		group.Go(func() error { s.pullImages(ctx); return nil })
		changed := s.cfg.Store.Changed(state.Selector{Kind: object.KindVolumeAssignment})
		defer changed.Close()
		for {
			var again <-chan time.Time
			if s.sync(ctx) {
				again = time.After(syncInterval)
			}
			select {
			case <-ctx.Done():
				return nil
			case <-changed.C():
			case <-s.wake.C():
			case <-again:
			}
		}
	})
	return group.Wait()
}

// sync configures the mirror process and wakes the mounts. It reports whether the node has any
// mirrored volumes. It does no I/O on them.
func (s *Supervisor) sync(ctx context.Context) (active bool) {
	assignment, err := object.VolumeAssignmentOf(s.cfg.Store, s.cfg.Name)
	if err != nil {
		s.log.Warn("cannot read this node's volumes", "err", err)
		return true
	}
	assigned := map[string]storage.NodeMirror{}
	maps.Copy(assigned, assignment.Mirrors)
	s.starting.Lock()
	desired, problems := s.plan(assigned)

	s.mu.Lock()
	if !reflect.DeepEqual(assigned, s.assigned) || !maps.Equal(problems, s.problems) {
		s.report.Notify()
	}
	if !maps.Equal(standbyImages(assigned, s.cfg.Name), standbyImages(s.assigned, s.cfg.Name)) {
		s.pull.Notify()
	}
	changed := !reflect.DeepEqual(desired, s.desired)
	s.assigned = assigned
	s.deleted = assignment.Deleted
	s.problems = problems
	s.desired = desired
	c := s.client
	s.mu.Unlock()
	s.starting.Unlock()
	switch {
	case desired == nil:
	case c == nil && len(desired.Volumes) > 0:
		s.needed.Notify()
	case c != nil && (!c.configured.Swap(true) || changed):
		_ = c.send(process.Request{Desired: desired}) // an error ends the connection, and the next one starts over
	}
	s.syncConversions(ctx)
	return s.syncMounts(ctx) || len(assigned) > 0
}

// plan returns the configuration of the mirror process, and the problems of the copies that it
// leaves out. The configuration is nil while it is unknown which copies are running.
func (s *Supervisor) plan(assigned map[string]storage.NodeMirror) (*process.Desired, map[string]string) {
	desired := &process.Desired{Node: s.cfg.Name, Peers: map[string]process.Peer{}, Volumes: map[string]mirrorstate.Record{}}
	problems := map[string]string{}
	s.mu.Lock()
	running := s.copies
	stopped := s.stopped
	s.mu.Unlock()
	if running == nil {
		return nil, problems
	}
	for _, id := range slices.Sorted(maps.Keys(assigned)) {
		entry := assigned[id]
		status, runs := running[id]
		if entry.Remove || stopped || runs && supersedes(entry.Record, status.Record, s.cfg.Name) && !status.Blank {
			continue
		}
		if !runs {
			if err := s.prepare(id, entry.Record); err != nil {
				problems[id] = err.Error()
				continue
			}
		}
		desired.Volumes[id] = entry.Record
		for _, m := range slices.Concat(entry.Record.Members, status.Record.Members) {
			if _, known := desired.Peers[m.Node]; !known && m.Node != s.cfg.Name {
				s.addPeer(desired.Peers, m.Node)
			}
		}
	}
	if len(desired.Volumes) > 0 {
		desired.Identity = s.cfg.Identity()
	}
	return desired, problems
}

// prepare checks that a copy can be started.
func (s *Supervisor) prepare(id string, record mirrorstate.Record) error {
	if err := s.cfg.DiskPresent(); err != nil {
		return err
	}
	if err := blockdev.Supported(); err != nil {
		return err
	}
	if err := os.MkdirAll(s.cfg.Images, 0o700); err != nil {
		return err
	}
	return s.retireIfSuperseded(id, record)
}

func (s *Supervisor) addPeer(peers map[string]process.Peer, name string) {
	if row, ok := s.cfg.Store.Get(state.Key{Kind: object.KindNode, Name: name}); ok {
		if n, err := object.Decode[corev1.Node](row); err == nil {
			peers[name] = process.Peer{Address: n.Annotations[object.AnnotationAdvertise], Key: n.Annotations[object.AnnotationKey]}
		}
	}
}

// setCopies records the status from the mirror process.
func (s *Supervisor) setCopies(copies map[string]mirrorstate.Status) {
	s.mu.Lock()
	defer s.mu.Unlock()
	same := (copies == nil) == (s.copies == nil) && maps.EqualFunc(copies, s.copies, sameState)
	s.copies = copies
	if !same {
		close(s.changed)
		s.changed = make(chan struct{})
		s.wake.Notify()
		s.report.Notify()
	}
}

// sameState compares two statuses without their counters.
func sameState(a, b mirrorstate.Status) bool {
	return a.Record.Revision == b.Record.Revision && a.Epoch == b.Epoch && a.Size == b.Size && a.Blank == b.Blank && a.Partial == b.Partial &&
		a.Failed == b.Failed && a.Problem == b.Problem && slices.EqualFunc(a.Mirrors, b.Mirrors, func(a, b mirrorstate.Mirror) bool {
		return a.Problem == b.Problem && a.Total == b.Total && a.Repaired == b.Repaired
	})
}
