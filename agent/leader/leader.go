// Package leader owns the terms in which this node leads: it starts the controllers that
// only the leader runs, and hands them what others tell it. Who leads it leaves to package
// consensus, where a Pod fits to package place, what a node does with its Pods to the node.
//
// Each controller is a package below this one. They import one way, and those of one line
// do not know each other:
//
//	leader → workload/deployment · workload/statefulset · workload/job · workload/daemonset · workload/replicaset
//	       → disruption · nodehealth · gc · autoscale
//	       → workload
//	       → cronjob · scheduler · service · volume/* · backupschedule · autopilot · ipam
//	       → controller → cache
//
// Every controller reads the cache, which the store's changes keep up to date, plans
// without side effects, and writes transactions that are refused when what they are based
// on has changed. So it may be interrupted at any point: the next leader goes on from
// what the log says.
package leader

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/autopilot"
	"github.com/skein-dev/skein/agent/leader/autoscale"
	"github.com/skein-dev/skein/agent/leader/backupschedule"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/cronjob"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/gc"
	"github.com/skein-dev/skein/agent/leader/ipam"
	"github.com/skein-dev/skein/agent/leader/nodehealth"
	"github.com/skein-dev/skein/agent/leader/preemption"
	"github.com/skein-dev/skein/agent/leader/scheduler"
	"github.com/skein-dev/skein/agent/leader/service"
	"github.com/skein-dev/skein/agent/leader/volume/backup"
	"github.com/skein-dev/skein/agent/leader/volume/ephemeral"
	"github.com/skein-dev/skein/agent/leader/volume/replica"
	"github.com/skein-dev/skein/agent/leader/volume/restore"
	"github.com/skein-dev/skein/agent/leader/volume/size"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/leader/workload/daemonset"
	"github.com/skein-dev/skein/agent/leader/workload/deployment"
	"github.com/skein-dev/skein/agent/leader/workload/job"
	"github.com/skein-dev/skein/agent/leader/workload/replicaset"
	"github.com/skein-dev/skein/agent/leader/workload/statefulset"
	"github.com/skein-dev/skein/agent/lease"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Config is what a Leader needs.
type Config struct {
	Name      string // of this node
	Consensus controller.Consensus
	Voting    autopilot.Voting
	Prober    nodehealth.Prober
	Preparer  autopilot.Preparer
	// Answers tells whether the agent of a node answers a call over TCP; nil: none can
	// be called.
	Answers func(ctx context.Context, node string) bool
	// Observers takes a snapshot of who observes whom, by this agent's own view
	// of the ring: only their reports count. nil: every node observes every other.
	Observers func() func(node string) []string
	// Sampler asks nodes what their Pods use; nil: no workload is scaled by its load.
	Sampler autoscale.Sampler
	// VolumeAsker asks nodes how full their volumes are; nil: nobody is warned.
	VolumeAsker size.Asker
	// Backups has nodes back up their volumes; nil: none is backed up by itself.
	Backups backup.Runner
	// ClusterBackups writes the backups of BackupSchedules. If nil, the schedules do not run.
	ClusterBackups backupschedule.Runner
	// Load tells how busy a node is, 0 to 1, and whether that is known; nil: it never is.
	Load func(node string) (float64, bool)
	// DiskUsed tells which share of its disk a node uses, 0 to 1, and whether that is known;
	// nil: it never is.
	DiskUsed func(node string) (float64, bool)
	// Recovered tells whether the cluster has ever gone on from an older log, so that disks may
	// know of owners of volumes that the log does not; nil: it has not.
	Recovered func() bool
	// AgentGrace is how long an agent may be away from a machine that lives
	// before its Pods are replaced; 0: 30 s.
	AgentGrace time.Duration
	Now        func() time.Time // the wall clock, for what others are told; nil: time.Now
	UID        func() string
	Sealer     object.Sealer // of Secrets; nil: there are none
	Random     func() uint64
	Format     func() uint32 // of objects, that every node reads; nil: the newest
	Logger     *slog.Logger
}

// A Leader does what only the leader does, in the terms in which this node is it.
type Leader struct {
	cfg  Config
	log  *slog.Logger
	acks *service.Acks

	mu      sync.Mutex
	streams map[string]int // open ones by node, whether this node leads or not
	now     *leadership    // nil while another leads
}

// New returns a leader that waits for its first term.
func New(cfg Config) *Leader {
	if cfg.AgentGrace == 0 {
		cfg.AgentGrace = 30 * time.Second
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Leader{cfg: cfg, log: cfg.Logger.With("component", "leader"), streams: map[string]int{}, acks: service.NewAcks()}
}

// A leadership is the parts that others call while this node leads.
type leadership struct {
	*controller.Term
	health      *nodehealth.Monitor
	services    *service.Controller
	volumes     *replica.Controller
	restores    *restore.Placer
	disruptions *disruption.Controller
	preemption  *preemption.Controller
	owners      workload.Planners
	controllers []*controller.Controller
}

func (l *Leader) newLeadership(log *slog.Logger) *leadership {
	t := controller.NewTerm(controller.Config{
		Name: l.cfg.Name, Consensus: l.cfg.Consensus, Load: l.cfg.Load, Now: l.cfg.Now,
		UID: l.cfg.UID, Sealer: l.cfg.Sealer, Random: l.cfg.Random, Format: l.cfg.Format,
	}, log)
	owners := workload.Planners{}
	gc := gc.New(t, owners)
	disruptions := disruption.New(t, owners)
	deployments := deployment.New(t, disruptions, gc.Orphans)
	sets, jobs := statefulset.New(t, disruptions, gc.Orphans), job.New(t, disruptions, gc.Orphans)
	owners[object.KindRevision], owners[object.KindStatefulSet], owners[object.KindJob] = deployments, sets, jobs
	daemons := daemonset.New(t, disruptions, gc.Orphans)
	owners[object.KindDaemonSet] = daemons
	replicas := replicaset.New(t, disruptions, gc.Orphans)
	owners[object.KindReplicaSet], owners[object.KindReplicationController] = replicas, replicas
	health := nodehealth.New(t, nodehealth.Config{
		Prober: l.cfg.Prober, Leaders: l.cfg.Voting, Answers: l.cfg.Answers, Observers: l.cfg.Observers, AgentGrace: l.cfg.AgentGrace,
	}, owners)
	services, volumes := service.New(t, l.acks), replica.New(t, replica.Config{DiskUsed: l.cfg.DiskUsed, Budgets: disruptions, Recovered: l.cfg.Recovered})
	r := &leadership{Term: t, health: health, services: services, volumes: volumes, disruptions: disruptions, preemption: preemption.New(t, disruptions), owners: owners, controllers: []*controller.Controller{
		daemons.Controller(), replicas.Controller(),
		deployments.Controller(), sets.Controller(), jobs.Controller(), cronjob.New(t).Controller(), scheduler.New(t).Controller(), health.Controller(), gc.Controller(), t.Events.Controller(),
		autopilot.New(t, l.cfg.Voting, l.cfg.Preparer).Controller(), ipam.New(t).Controller(), (&keyring{t}).controller(), volumes.Controller(), ephemeral.New(t).Controller(),
	}}
	r.restores = restore.New(t)
	r.controllers = slices.Concat(r.controllers, services.Controllers(), disruptions.Controllers())
	r.controllers = append(r.controllers, r.preemption.Controller())
	if l.cfg.Sampler != nil {
		r.controllers = append(r.controllers, autoscale.New(t, l.cfg.Sampler, owners).Controller())
	}
	if l.cfg.VolumeAsker != nil {
		r.controllers = append(r.controllers, size.New(t, l.cfg.VolumeAsker).Controller())
	}
	t.Cache.Subscribe(t.Cache.Quotas())
	subscribe(t.Cache, r.controllers)
	return r
}

// Run leads for one term, until ctx ends. It is a consensus.Duty: what earlier
// terms wrote is in the store already.
func (l *Leader) Run(ctx context.Context, number uint64) error {
	log := l.log.With("term", number)
	r := l.newLeadership(log)
	l.begin(r)
	defer l.end()

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return r.Cache.Follow(ctx, r.Store) })
	select {
	case <-ctx.Done():
	case <-r.Cache.Synced:
		for _, c := range r.controllers {
			r.ReportFailures(c)
			group.Go(func() error { c.Run(ctx, log); return nil })
		}
		group.Go(func() error { return r.health.Run(ctx) })
		if l.cfg.ClusterBackups != nil {
			group.Go(func() error { return backupschedule.New(r.Term, l.cfg.ClusterBackups).Run(ctx) })
		}
		if l.cfg.Backups != nil {
			group.Go(func() error { return backup.New(r.Term, l.cfg.Backups).Run(ctx) })
		}
	}
	if err := group.Wait(); err != nil && ctx.Err() == nil {
		return err
	}
	return nil
}

func (l *Leader) begin(r *leadership) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.now = r
	for name := range l.streams {
		r.health.StreamOpened(name)
	}
}

func (l *Leader) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.now = nil
}

// leads returns the parts that work while this node leads, nil while another does.
func (l *Leader) leads() *leadership {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.now
}

// Suspect hears that reporter misses a node's beats, or hears them again. Who
// suspects repeats it to each leader, so what comes between two terms is lost
// without harm.
func (l *Leader) Suspect(reporter string, report *skeinv1.SuspectRequest) {
	if r := l.leads(); r != nil {
		r.health.Suspect(reporter, report)
	}
}

// StreamOpened hears that a node's agent follows this one.
func (l *Leader) StreamOpened(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.streams[node]++
	if l.now != nil {
		l.now.health.StreamOpened(node)
	}
}

// StreamClosed hears that one stream of a node has ended.
func (l *Leader) StreamClosed(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.streams[node]--; l.streams[node] > 0 {
		return
	}
	delete(l.streams, node)
	if l.now != nil {
		l.now.health.StreamClosed(node)
	}
}

// Heard hears that a node has reported.
func (l *Leader) Heard(node string) {
	if r := l.leads(); r != nil {
		r.health.Heard(node)
	}
}

// EndpointsAcked hears that a node sends nothing new any more to endpoints that have gone
// by an index of the log.
func (l *Leader) EndpointsAcked(node string, index uint64) { l.acks.Set(node, index) }

// DrainEndpoint waits until no node sends a Pod that is deleted anything new: until each
// has acknowledged it, or is held lost, or its agent gone. It answers no later than
// after five seconds; late tells who had not answered then.
func (l *Leader) DrainEndpoint(ctx context.Context, key state.Key, uid string) (late []string, err error) {
	r := l.leads()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	return r.services.DrainEndpoint(ctx, key, uid)
}

// Lease grants a node the leases of its own Pods, by uid, and returns those that
// it was granted. A quorum confirms this leader after it was asked.
func (l *Leader) Lease(ctx context.Context, node string, pods []string) ([]string, error) {
	r := l.leads()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	return r.health.Lease(ctx, node, pods)
}

// LeaseAddresses grants a node the addresses of pools that are its, and returns them. It takes
// back those that the node has let go.
func (l *Leader) LeaseAddresses(ctx context.Context, node string, claims []*skeinv1.AddressClaim) ([]string, error) {
	r := l.leads()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	var wanted, released []lease.Claim
	for _, c := range claims {
		addr, err := netip.ParseAddr(c.GetAddress())
		if err != nil {
			continue // nobody has it
		}
		one := lease.Claim{Addr: addr, Generation: c.GetGeneration(), Held: c.GetHeld(), Conflict: c.GetConflict()}
		if c.GetReleased() {
			released = append(released, one)
		} else {
			wanted = append(wanted, one)
		}
	}
	granted, err := r.services.LeaseAddresses(ctx, node, wanted, released)
	out := make([]string, len(granted))
	for i, a := range granted {
		out[i] = a.String()
	}
	return out, err
}

// ReportVolumes hears what a node says of the copies of its volumes. It returns once that is in
// the log.
func (l *Leader) ReportVolumes(ctx context.Context, node string, reports []replica.Report) error {
	r := l.leads()
	if r == nil {
		return consensus.ErrNotLeader
	}
	return r.volumes.Report(ctx, node, reports)
}

// Throttles lists what this node holds back as the leader. It is empty where
// another leads.
func (l *Leader) Throttles() []nodehealth.Throttle {
	if r := l.leads(); r != nil {
		return r.health.Throttles.List(time.Now())
	}
	return nil
}

// Controllers returns what the controllers of this node have to do and have done in this
// term, by name. There are none where another leads.
func (l *Leader) Controllers() map[string]reconcile.Stats {
	r := l.leads()
	if r == nil {
		return nil
	}
	out := make(map[string]reconcile.Stats, len(r.controllers))
	for _, c := range r.controllers {
		out[c.Name] = c.Queue.Stats()
	}
	return out
}

// Refusal says why no node takes a Pod, as the nodes are now; nil if one does. It
// cannot tell where another leads, or of a Pod that is not there.
func (l *Leader) Refusal(key state.Key) (refusal *scheduling.Refusal, told bool) {
	r := l.leads()
	if r == nil {
		return nil, false
	}
	r.Cache.Lock()
	defer r.Cache.Unlock()
	p := r.Cache.Pods[key]
	if p == nil {
		return nil, false
	}
	if refusal = r.Cache.View.Explain(p.Placed()); refusal != nil && refusal.Nodes > 0 {
		refusal.Outlook = r.preemption.Outlook(p)
	}
	return refusal, true
}

// RecordEvent writes down what a node has seen happen to one of its Pods, or to
// itself. Whoever calls has checked that it may say so.
func (l *Leader) RecordEvent(e *corev1.Event) {
	r := l.leads()
	if r == nil {
		return
	}
	o := e.InvolvedObject
	r.Events.Add(controller.NewEvent(controller.Subject{Kind: o.Kind, ApiVersion: o.APIVersion, Namespace: o.Namespace, Name: o.Name, Uid: string(o.UID)},
		e.Type, e.Reason, e.Message))
}
