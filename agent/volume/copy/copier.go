// Package copy schedules the replication of this node's volumes, and receives and keeps replicas
// of other nodes' volumes. The leader decides which nodes keep replicas, and package
// runtime/volume/replication transfers the data.
package copy

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/signals/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// Replica is the node's local state: its copy of the rows that are relevant to the node.
type Replica interface {
	Store() *state.Store
	// SyncedC returns a channel that is closed once the local state has caught up since the agent
	// started.
	SyncedC() <-chan struct{}
}

// Copies sends, receives and stores volume replicas. replication.Store implements it.
type Copies interface {
	Send(ctx context.Context, conns []io.ReadWriteCloser, g replication.Group) ([]replication.Report, error)
	Receive(ctx context.Context, conn io.ReadWriteCloser, t replication.Target) (replication.Replica, error)
	Replicas() ([]replication.Replica, error)
	Remove(ctx context.Context, id string) error
	// Verify reads a whole replica and marks corrupted data, so that the next transfer repairs it.
	Verify(ctx context.Context, id string) (replication.Replica, error)
}

// Volumes provides access to the volumes that this node owns.
type Volumes interface {
	// Owned returns the generations of the local volumes by ID.
	Owned() (map[string]int64, error)
	// Mounted reports whether any container has the volume mounted, regardless of its Pod's state.
	Mounted(id string) (bool, error)
	// Adopt promotes the local replica of a volume to the given generation. If aside is not empty,
	// it promotes the quarantined data with that name instead. Adopt does nothing if the volume
	// already exists or there is no local data.
	Adopt(ctx context.Context, id string, generation int64, aside string) error
	// Moved records that all of a volume's data has been sent to its next owner.
	Moved(id string, generation int64, at time.Time) error
}

// Pods provides access to the local Pods that use volumes.
type Pods interface {
	freeze.Pods
	// VolumeUsed reports whether a running container may write to a volume.
	VolumeUsed(ctx context.Context, id string) (bool, error)
	// VolumesFreed returns a channel that is signaled when containers have exited, which may change
	// the result of VolumeUsed.
	VolumesFreed() <-chan struct{}
	// VolumeImages returns the images of the Pods that use a volume, as a map from reference to
	// pinned digest. The digest is "" if the Pod does not pin the image.
	VolumeImages(id string) (map[string]string, error)
}

// Config configures a Copier.
type Config struct {
	Name    string // this node's name
	Replica Replica
	Copies  Copies
	Volumes Volumes
	Pods    Pods
	// Connect opens a connection over which another node receives a replica of a volume. That node
	// also pulls the given images of the volume's Pods.
	Connect func(
		ctx context.Context, node, volume string, generation int64, images map[string]string,
	) (io.ReadWriteCloser, error)
	// Prepare pulls an image to this node.
	Prepare func(ctx context.Context, reference, digest string) error
	// Report sends the state of replicas to the leader. After an error, the leader may or may not
	// have received the report.
	Report func(ctx context.Context, copies []*skeinv1.CopyReport) error
	// RemoveConverted deletes the directory that was quarantined when a volume became mirrored, if any.
	RemoveConverted func(id string) error
	// Keeps reports whether an unassigned replica must stay, because the cluster does not know its volume.
	// It may be nil.
	Keeps func(id string) bool
	// DiskUsed returns the used fraction of the disk that stores replicas, from 0 to 1.
	DiskUsed func() float64
	// Rate limits one transfer, in bytes per second. If 0, DefaultRate is used.
	Rate   int64
	Logger *slog.Logger
}

// DefaultRate leaves half of a gigabit link for other traffic.
const DefaultRate = 64 << 20

// Copier keeps volume replicas up to date.
type Copier struct {
	cfg      Config
	log      *slog.Logger
	reporter *reporter
	marked   notify.Signal // see markLeftovers

	// These semaphores allow one initial transfer and one incremental transfer at a time. They are
	// separate because an initial transfer may take hours.
	initialSem     chan struct{}
	incrementalSem chan struct{}

	// mu guards the following fields. It is acquired before the mutex of a job.
	mu sync.Mutex
	// assignment comes from the leader, and is nil until then. It is replaced, never modified.
	assignment map[string]storage.NodeVolume
	// assigned is closed and replaced when a new assignment arrives.
	assigned chan struct{}
	deleted  map[string]bool // volumes whose replicas have become obsolete since the agent started
	purged   map[string]bool // IDs that are due for RemoveConverted
	jobs     map[jobKey]*job
}

// A jobKey identifies a job by its target node and the IDs of its members. A job is replaced when
// the members of its group change.
type jobKey struct {
	node    string
	members string // sorted, and separated by spaces
}

// New returns a Copier. Call Run to start it.
func New(cfg Config) *Copier {
	if cfg.Rate == 0 {
		cfg.Rate = DefaultRate
	}

	return &Copier{
		cfg:            cfg,
		log:            cfg.Logger.With("component", "volumecopy"),
		reporter:       newReporter(cfg.Report),
		initialSem:     make(chan struct{}, 1),
		incrementalSem: make(chan struct{}, 1),
		assigned:       make(chan struct{}),
		deleted:        map[string]bool{},
		purged:         map[string]bool{},
		marked:         notify.New(),
		jobs:           map[jobKey]*job{},
	}
}

// Run replicates volumes until ctx is done.
func (c *Copier) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-c.cfg.Replica.SyncedC():
	}

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return c.follow(ctx) })
	group.Go(func() error { return c.reporter.run(ctx, c.log) })
	group.Go(func() error { return c.clean(ctx) })
	return group.Wait()
}

// follow keeps one job running for each group and target node in this node's assignment.
func (c *Copier) follow(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()

	store := c.cfg.Replica.Store()
	watch := store.Changed(
		state.Selector{Kind: object.KindNode},
		state.Selector{Kind: object.KindVolumeAssignment},
	)
	defer watch.Close()

	var current map[string]storage.NodeVolume
	for {
		assignment, err := object.VolumeAssignmentOf(store, c.cfg.Name)
		if err != nil {
			c.log.Warn("cannot read the volume assignment", "err", err)
		} else if !reflect.DeepEqual(assignment.Volumes, current) {
			current = assignment.Volumes
			c.assign(ctx, current, &running)
		}
		c.markLeftovers(assignment.Mirrors)

		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		case <-c.cfg.Pods.VolumesFreed():
			c.notifyFreed()
		}
	}
}

// notifyFreed wakes the jobs that are waiting for containers to exit.
func (c *Copier) notifyFreed() {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, j := range c.jobs {
		j.freed.Notify()
	}
}

// assign starts, updates and stops jobs for a new assignment. It adds new jobs to running.
func (c *Copier) assign(ctx context.Context, assignment map[string]storage.NodeVolume, running *sync.WaitGroup) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.assignment = assignment
	for id, volume := range assignment {
		if volume.Remove {
			c.deleted[id] = true
		} else {
			delete(c.deleted, id)
		}
	}

	desired := desiredJobs(assignment)
	var stopping []*job
	for key, j := range c.jobs {
		if desired[key] == nil {
			j.stop()
			delete(c.jobs, key)
			stopping = append(stopping, j)
		}
	}

	for key, members := range desired {
		if existing := c.jobs[key]; existing != nil {
			existing.update(members)
			continue
		}

		jobCtx, stop := context.WithCancel(ctx)
		j := newJob(c, key.node, members, stop)
		c.jobs[key] = j
		for _, old := range stopping {
			j.inherit(old)
		}
		running.Go(func() { j.run(jobCtx) })
	}

	close(c.assigned)
	c.assigned = make(chan struct{})
}

// volume returns the assignment of a volume.
func (c *Copier) volume(id string) (storage.NodeVolume, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	volume, ok := c.assignment[id]
	return volume, ok
}

// desiredJobs returns the jobs that an assignment requires, each with its members sorted by ID.
func desiredJobs(assignment map[string]storage.NodeVolume) map[jobKey][]member {
	type target struct{ group, node string }

	groups := map[target][]member{}
	for _, id := range slices.Sorted(maps.Keys(assignment)) {
		volume := assignment[id]
		ownedHere := volume.Owner == ""
		if !ownedHere || volume.Remove {
			continue
		}

		for _, node := range volume.Replicas {
			to := target{group: cmp.Or(volume.Group, id), node: node}
			groups[to] = append(groups[to], member{id: id, volume: volume})
		}
	}

	jobs := map[jobKey][]member{}
	for to, members := range groups {
		key := jobKey{node: to.node, members: strings.Join(memberIDs(members), " ")}
		jobs[key] = members
	}
	return jobs
}
