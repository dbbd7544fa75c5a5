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
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// A Replica is this node's copy of what concerns it.
type Replica interface {
	Store() *state.Store
	// SyncedC is closed once it has caught up since this agent started.
	SyncedC() <-chan struct{}
}

// Copies makes, takes and keeps copies; replication.Store is the real one.
type Copies interface {
	Send(ctx context.Context, conns []io.ReadWriteCloser, g replication.Group) ([]replication.Report, error)
	Receive(ctx context.Context, conn io.ReadWriteCloser, t replication.Target) (replication.Copy, error)
	Copies() ([]replication.Copy, error)
	Remove(ctx context.Context, id string) error
	// Verify reads all of a copy, and has the next one mend what is not as it was sent.
	Verify(ctx context.Context, id string) (replication.Copy, error)
}

// Volumes are the volumes of this machine's own.
type Volumes interface {
	// Owned lists the generations of those that are here, by ID.
	Owned() (map[string]int64, error)
	// Mounted tells whether a container has one, whatever is known of its Pod.
	Mounted(id string) (bool, error)
	// Adopt has the copy of one that is here go on as the volume of a generation, or what was set
	// aside under a name. It does nothing where the volume is here, or nothing of it is.
	Adopt(ctx context.Context, id string, generation int64, aside string) error
	// Moved notes that all data of one has been sent to its next owner.
	Moved(id string, generation int64, at time.Time) error
}

// Pods are those of this machine that use volumes.
type Pods interface {
	freeze.Pods
	// VolumeUsed tells whether a container that runs may write to a volume.
	VolumeUsed(ctx context.Context, id string) (bool, error)
	// VolumesFreed receives when VolumeUsed may answer differently, as containers have ended.
	VolumesFreed() <-chan struct{}
	// VolumeImages are those of the Pods that use a volume: the digest by the reference, "" where
	// a Pod runs what the reference means.
	VolumeImages(id string) (map[string]string, error)
}

// A Config is what a Copier needs.
type Config struct {
	Name    string // of this node
	Replica Replica
	Copies  Copies
	Volumes Volumes
	Pods    Pods
	// Connect opens a connection to where another node takes a copy of a volume, and prepares
	// the images of its Pods.
	Connect func(ctx context.Context, node, volume string, generation int64, images map[string]string) (io.ReadWriteCloser, error)
	// Prepare has an image ready on this node.
	Prepare func(ctx context.Context, reference, digest string) error
	// Report tells the leader of copies. An error means that it may not have heard.
	Report func(ctx context.Context, copies []*skeinv1.CopyReport) error
	// DiskUsed is the share of the disk for copies that is in use, 0 to 1.
	DiskUsed func() float64
	// Rate is how many bytes a second go to other nodes for one copy; 0: DefaultRate.
	Rate   int64
	Logger *slog.Logger
}

// DefaultRate leaves half of a gigabit to others.
const DefaultRate = 64 << 20

// A Copier keeps the copies up to date.
type Copier struct {
	cfg     Config
	log     *slog.Logger
	reports *reports
	// At a time one first copy of a volume is made, which may take hours, and one newer copy.
	first, newer chan struct{}

	mu    sync.Mutex
	here  map[string]storage.NodeVolume // as the leader has told; nil: it has not
	ended map[string]bool               // whose data was given up since this agent runs, by ID
	jobs  map[jobKey]*job
	// assigned is closed, and made anew, when the leader has told of volumes.
	assigned chan struct{}
}

// A copyKey names a copy of a volume of this node.
type copyKey struct{ volume, node string }

// A jobKey identifies a job by its target node and the IDs of its members. A job is replaced when
// the members of its group change.
type jobKey struct{ node, members string }

// New returns a Copier that does nothing yet.
func New(cfg Config) *Copier {
	if cfg.Rate == 0 {
		cfg.Rate = DefaultRate
	}
	return &Copier{
		cfg: cfg, log: cfg.Logger.With("component", "volumecopy"), reports: newReports(cfg.Report), jobs: map[jobKey]*job{}, ended: map[string]bool{},
		first: make(chan struct{}, 1), newer: make(chan struct{}, 1), assigned: make(chan struct{}),
	}
}

// Run makes copies until ctx ends.
func (c *Copier) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-c.cfg.Replica.SyncedC():
	}
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return c.follow(ctx) })
	group.Go(func() error { return c.reports.run(ctx, c.log) })
	group.Go(func() error { return c.clean(ctx) })
	return group.Wait()
}

// follow keeps one job running for each group and target node in this node's assignment.
func (c *Copier) follow(ctx context.Context) error {
	var work sync.WaitGroup
	defer work.Wait()
	store := c.cfg.Replica.Store()
	nodes := store.Changed(state.Selector{Kind: object.KindNode}, state.Selector{Kind: object.KindVolumeAssignment})
	defer nodes.Close()
	var current map[string]storage.NodeVolume
	for {
		if a, err := object.VolumeAssignmentOf(store, c.cfg.Name); err != nil {
			c.log.Warn("cannot read the volume assignment", "err", err)
		} else if !reflect.DeepEqual(a.Volumes, current) {
			current = a.Volumes
			c.assign(ctx, current, &work)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-nodes.C():
		case <-c.cfg.Pods.VolumesFreed():
			c.freed()
		}
	}
}

// freed tells the copies that wait for the end of containers.
func (c *Copier) freed() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, j := range c.jobs {
		j.freed.Notify()
	}
}

// assign starts, updates and stops jobs for a new assignment.
func (c *Copier) assign(ctx context.Context, here map[string]storage.NodeVolume, work *sync.WaitGroup) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.here = here
	for id, v := range here {
		if delete(c.ended, id); v.Remove {
			c.ended[id] = true
		}
	}
	desired := desiredJobs(here)
	var stopping []*job
	for key, j := range c.jobs {
		if desired[key] == nil {
			j.stop()
			delete(c.jobs, key)
			stopping = append(stopping, j)
		}
	}
	for key, members := range desired {
		if j := c.jobs[key]; j != nil {
			j.update(members)
			continue
		}
		jobCtx, stop := context.WithCancel(ctx)
		j := newJob(c, key.node, members, stop)
		c.jobs[key] = j
		for _, old := range stopping {
			j.inherit(old)
		}
		work.Go(func() { j.run(jobCtx) })
	}
	close(c.assigned)
	c.assigned = make(chan struct{})
}

// volume returns what the leader has told of a volume.
func (c *Copier) volume(id string) (v storage.NodeVolume, is bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	v, is = c.here[id]
	return v, is
}

// desiredJobs returns the members of each job that an assignment calls for, sorted by ID.
func desiredJobs(here map[string]storage.NodeVolume) map[jobKey][]member {
	type target struct{ group, node string }
	groups := map[target][]member{}
	for _, id := range slices.Sorted(maps.Keys(here)) {
		if v := here[id]; v.Owner == "" && !v.Remove {
			for _, node := range v.Copies {
				t := target{cmp.Or(v.Group, id), node}
				groups[t] = append(groups[t], member{id, v})
			}
		}
	}
	out := map[jobKey][]member{}
	for t, members := range groups {
		out[jobKey{t.node, strings.Join(idsOf(members), " ")}] = members
	}
	return out
}
