// Package leader runs the leader-only controllers for each term in which this node is the leader,
// and forwards reports from other nodes to them. Elections are in package consensus, placement is
// in package scheduling, and running Pods is up to each node.
//
// Each controller is a subpackage. Imports go one way, and packages on the same line do not import
// each other:
//
//	leader → failover · rebalance · updates
//	       → workload/deployment · workload/statefulset · workload/job · workload/daemonset · workload/replicaset
//	       → disruption · nodehealth · gc · autoscale
//	       → workload
//	       → cronjob · closure · releases · scheduler · service · ingress · volume/* · backupschedule · maintenance · certificate · autopilot · ipam · addressroute · dnsrecords · quotastatus · policystatus · apiservices · listings · holds · pathmoves
//	       → controller → cache
//
// Every controller reads the cache, which follows the store, plans without side effects, and
// commits transactions that fail if the rows they were based on have changed. A controller can
// therefore be interrupted at any point, and the next leader resumes from the Raft log.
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

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/leader/addressroute"
	"github.com/skein-dev/skein/agent/leader/apiaccess"
	"github.com/skein-dev/skein/agent/leader/apiservices"
	"github.com/skein-dev/skein/agent/leader/autopilot"
	"github.com/skein-dev/skein/agent/leader/autoscale"
	"github.com/skein-dev/skein/agent/leader/backupschedule"
	"github.com/skein-dev/skein/agent/leader/certificate"
	"github.com/skein-dev/skein/agent/leader/closure"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/cronjob"
	"github.com/skein-dev/skein/agent/leader/directories"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/dnsrecords"
	"github.com/skein-dev/skein/agent/leader/gatewayaddress"
	"github.com/skein-dev/skein/agent/leader/gc"
	"github.com/skein-dev/skein/agent/leader/holds"
	"github.com/skein-dev/skein/agent/leader/ingress"
	"github.com/skein-dev/skein/agent/leader/ipam"
	"github.com/skein-dev/skein/agent/leader/listings"
	"github.com/skein-dev/skein/agent/leader/maintenance"
	"github.com/skein-dev/skein/agent/leader/namespaces"
	"github.com/skein-dev/skein/agent/leader/nodehealth"
	"github.com/skein-dev/skein/agent/leader/pathmoves"
	"github.com/skein-dev/skein/agent/leader/policystatus"
	"github.com/skein-dev/skein/agent/leader/preemption"
	"github.com/skein-dev/skein/agent/leader/projectnetworks"
	"github.com/skein-dev/skein/agent/leader/quotastatus"
	"github.com/skein-dev/skein/agent/leader/rebalance"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/leader/releases/write"
	"github.com/skein-dev/skein/agent/leader/scheduler"
	"github.com/skein-dev/skein/agent/leader/service"
	"github.com/skein-dev/skein/agent/leader/sleep"
	"github.com/skein-dev/skein/agent/leader/updates"
	"github.com/skein-dev/skein/agent/leader/volume/backup"
	"github.com/skein-dev/skein/agent/leader/volume/ephemeral"
	"github.com/skein-dev/skein/agent/leader/volume/names"
	"github.com/skein-dev/skein/agent/leader/volume/replica"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/leader/volume/restore"
	"github.com/skein-dev/skein/agent/leader/volume/size"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/leader/workload/daemonset"
	"github.com/skein-dev/skein/agent/leader/workload/deployment"
	"github.com/skein-dev/skein/agent/leader/workload/job"
	"github.com/skein-dev/skein/agent/leader/workload/replicaset"
	"github.com/skein-dev/skein/agent/leader/workload/statefulset"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Config configures a Leader.
type Config struct {
	Name      string // this node's name
	ClusterID string
	Consensus controller.Consensus
	Voting    autopilot.Voting
	Prober    nodehealth.Prober
	Preparer  autopilot.Preparer
	// Answers reports whether a node's agent responds over TCP. If nil, no agent can be called.
	Answers func(ctx context.Context, node string) bool
	// Observers returns a snapshot of which nodes observe each node, according to this agent's view
	// of the ring. Only reports from observers count. If nil, every node observes every other.
	Observers func() func(node string) []string
	// Sampler fetches Pod resource usage from nodes. If nil, autoscaling is disabled.
	Sampler autoscale.Sampler
	// Activity fetches the use of Services from nodes. If nil, no Deployment sleeps.
	Activity sleep.Sampler
	// AwaitClosure asks a node about the closure of a project. Trials require it.
	AwaitClosure closure.Caller
	// VolumeUsage fetches volume usage from nodes. If nil, there are no warnings about full
	// volumes.
	VolumeUsage size.UsageFetcher
	// Backups runs volume backups on nodes. If nil, automatic volume backups are disabled.
	Backups backup.Runner
	// ClusterBackups writes the backups of BackupSchedules. If nil, the schedules do not run.
	ClusterBackups backupschedule.Runner
	// Maintenance gives access to the hosts. If nil, upgrades and reboots do not run.
	Maintenance maintenance.Cluster
	// Registry looks for newer images. If nil, automatic updates are disabled.
	Registry updates.Registry
	// Certificates gives access to CAs, DNS and the routers. The zero value uses only the local CA.
	Certificates certificate.Config
	// AddressRoutes gives access to the providers of AddressPools.
	AddressRoutes addressroute.Config
	// DNS gives access to the providers of DNS zones. With the zero value, no records are managed.
	DNS dnsrecords.Config
	// Objects returns the Store of this node's API. If nil, Gateways get no ports of their own.
	Objects func() *store.Store
	// Inspector returns the access to Pods that a trial needs. If nil, trials are refused.
	Inspector func() releases.Inspector
	// DataWork names a backup or similar work in progress on claims, or returns "". It may be nil.
	DataWork func(namespace string, claims []string) string
	// Files returns the store of local files. If nil, releases that change such files are refused.
	Files func() write.Files
	// PathMoves returns the access to host paths. If nil, their moves do not run.
	PathMoves func() pathmoves.API
	// Directories returns the access to the snapshots of directories. If nil, there are none.
	Directories func() directories.API
	// ActAs lets a release write as its submitter. See releases.Config.
	ActAs func(context.Context, *release.Submitter) (write.Actor, error)
	// Aggregated returns the client for the servers of APIServices. If nil, none is called.
	Aggregated func() AggregatedAPIs
	// CA is the cluster's DER-encoded CA certificate. If nil, the objects for API access from Pods
	// are not created.
	CA []byte
	// Load returns a node's load, from 0 to 1, and whether the load is known. If nil, no load is
	// known.
	Load func(node string) (float64, bool)
	// DiskFree returns the free bytes of a node's disk and whether they are known. If nil, none are
	// known.
	DiskFree func(node string) (int64, bool)
	// Generation returns how often the cluster has been recovered from an older Raft log. After a
	// recovery, the nodes may have newer volume data than the log records.
	Generation func() uint64
	// Admitter admits the Pods, Jobs and claims that controllers create. If nil, no webhook is called.
	Admitter controller.Admitter
	Now      func() time.Time // wall clock for reported times; defaults to time.Now
	UID      func() string
	Sealer   object.Sealer // encrypts Secrets; nil if there are none
	Random   func() uint64
	Format   func() uint32 // stored format that all nodes support; nil means the newest
	Ranges   networking.Ranges
	Logger   *slog.Logger
}

// AggregatedAPIs gives access to the servers of APIServices.
type AggregatedAPIs interface {
	apiservices.Checker
	autoscale.Adapters
	gc.AggregatedAPIs
}

// A Leader runs the leader-only controllers while this node is the leader.
type Leader struct {
	cfg  Config
	log  *slog.Logger
	acks *service.Acks

	snapshot chan struct{} // held while a snapshot of the cache exists

	mu      sync.Mutex
	streams map[string]int // open streams by node, also tracked while not the leader
	current *leadership    // nil unless this node is the leader
}

// New returns a Leader. It is idle until Run is called.
func New(cfg Config) *Leader {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Leader{cfg: cfg, log: cfg.Logger.With("component", "leader"), streams: map[string]int{}, acks: service.NewAcks(), snapshot: make(chan struct{}, 1)}
}

// A leadership holds the components that serve calls during one term.
type leadership struct {
	*controller.Term
	health      *nodehealth.Monitor
	services    *service.Controller
	volumes     *replica.Controller
	names       *names.Registry
	releases    *releases.Controller
	directories *directories.Controller
	updates     *updates.Controller
	restores    *restore.Placer
	disruptions *disruption.Controller
	preemption  *preemption.Controller
	sleep       *sleep.Controller
	garbage     *gc.Collector
	rebalancer  *rebalance.Controller
	pathMoves   *pathmoves.Controller // may be nil
	owners      workload.Planners
	controllers []*controller.Controller
}

func (l *Leader) newLeadership(log *slog.Logger) *leadership {
	t := controller.NewTerm(controller.Config{
		Name: l.cfg.Name, Consensus: l.cfg.Consensus, Load: l.cfg.Load, DiskFree: l.cfg.DiskFree, Now: l.cfg.Now,
		UID: l.cfg.UID, Sealer: l.cfg.Sealer, Random: l.cfg.Random, Format: l.cfg.Format, Ranges: l.cfg.Ranges, Admitter: l.cfg.Admitter,
	}, log)
	owners := workload.Planners{}
	gc := gc.New(t, owners)
	disruptions := disruption.New(t, owners)
	planners := addPlanners(t, owners, disruptions)
	health := nodehealth.New(t, nodehealth.Config{
		Prober: l.cfg.Prober, Leaders: l.cfg.Voting, Answers: l.cfg.Answers, Observers: l.cfg.Observers,
	}, owners)
	services := service.New(t, l.acks)
	volumes := replica.New(t, replica.Config{Budgets: disruptions, Generation: l.cfg.Generation})
	r := &leadership{Term: t, health: health, services: services, volumes: volumes, disruptions: disruptions, preemption: preemption.New(t, disruptions), owners: owners, controllers: append(planners,
		cronjob.New(t).Controller(), scheduler.New(t).Controller(), health.Controller(), gc.Controller(), t.Events.Controller(),
		autopilot.New(t, l.cfg.Voting, l.cfg.Preparer).Controller(), ipam.New(t).Controller(), (&keyring{t}).controller(), volumes.Controller(), ephemeral.New(t).Controller(),
	)}
	r.names = names.New(t.Store, l.origin)
	r.restores = restore.New(t, l.cfg.VolumeUsage)
	var directoryAPI directories.API
	if l.cfg.Directories != nil {
		directoryAPI = l.cfg.Directories()
	}
	r.directories = directories.New(t, directoryAPI, l.cfg.Generation)
	r.releases = releases.New(t, releases.Config{
		Volumes: volumes, Directories: r.directories, Files: l.cfg.Files, Objects: l.cfg.Objects, ActAs: l.cfg.ActAs, Generation: l.cfg.Generation,
		UnknownVolumes: func() []*skeinv1.UnknownVolume { return r.names.Unknown() },
		Inspector:      l.cfg.Inspector, TrialVolumes: trialVolumes{volumes, t.Store, l.cfg.DataWork},
		Closures: func() releases.Closures { return closure.Nodes{Term: t, Call: l.cfg.AwaitClosure} },
	})
	r.controllers = append(r.controllers, r.releases.Controller())
	r.garbage = gc
	r.updates = updates.New(t, l.cfg.Registry, r.releases)
	r.rebalancer = l.newRebalancer(t, owners, disruptions, volumes)
	r.controllers = slices.Concat(r.controllers, services.Controllers(), disruptions.Controllers())
	r.controllers = append(r.controllers, r.preemption.Controller(), ingress.New(t).Controller(), namespaces.New(t), closure.NewController(t))
	r.controllers = append(r.controllers, projectnetworks.New(t))
	if l.cfg.Objects != nil {
		r.controllers = append(r.controllers, gatewayaddress.New(t, l.cfg.Objects()).Controller())
	}
	if l.cfg.PathMoves != nil {
		r.pathMoves = pathmoves.New(pathmoves.Config{Consensus: l.cfg.Consensus, API: l.cfg.PathMoves(), Volumes: l, Now: l.cfg.Now, Logger: log})
	}
	if l.cfg.Aggregated != nil {
		gc.APIs = l.cfg.Aggregated()
	}
	if l.cfg.CA != nil {
		r.controllers = append(r.controllers, apiaccess.New(t, l.cfg.CA).Controller(), ingress.DefaultClass(t))
	}
	if l.cfg.Sampler != nil {
		autoscalers := autoscale.New(t, l.cfg.Sampler, owners)
		if l.cfg.Aggregated != nil {
			autoscalers.Adapters = l.cfg.Aggregated()
		}
		r.controllers = append(r.controllers, autoscalers.Controller())
	}

	r.sleep = sleep.New(t, l.cfg.Activity)
	if l.cfg.Activity != nil {
		r.controllers = append(r.controllers, r.sleep.Controller())
	}
	if l.cfg.VolumeUsage != nil {
		r.controllers = append(r.controllers, size.New(t, l.cfg.VolumeUsage).Controller())
	}
	t.Cache.Subscribe(t.Cache.Quotas())
	subscribe(t.Cache, r.controllers)
	return r
}

// addPlanners adds the planner of each workload kind to owners, and returns their controllers.
func addPlanners(t *controller.Term, owners workload.Planners, budgets *disruption.Controller) []*controller.Controller {
	deployments := deployment.New(t, budgets)
	sets := statefulset.New(t, budgets)
	jobs := job.New(t, budgets)
	daemons := daemonset.New(t, budgets)
	replicas := replicaset.New(t, budgets)
	owners[object.KindRevision] = deployments
	owners[object.KindStatefulSet] = sets
	owners[object.KindJob] = jobs
	owners[object.KindDaemonSet] = daemons
	owners[object.KindReplicaSet] = replicas
	owners[object.KindReplicationController] = replicas
	return []*controller.Controller{daemons.Controller(), replicas.Controller(), deployments.Controller(), sets.Controller(), jobs.Controller()}
}

// Run runs the controllers for one term, until ctx is canceled. It is a consensus.Duty, so the
// store already contains all writes of earlier terms.
func (l *Leader) Run(ctx context.Context, term uint64) error {
	log := l.log.With("term", term)
	r := l.newLeadership(log)
	l.begin(r)
	defer l.end()
	defer r.Close()
	defer r.releases.Wait()
	defer r.rebalancer.End()

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return r.Cache.Follow(ctx, r.Store) })
	select {
	case <-ctx.Done():
	case <-r.Cache.Synced:
		r.health.AwaitLostNodes(ctx)
		for _, c := range r.controllers {
			r.ReportFailures(c)
			group.Go(func() error { c.Run(ctx, log); return nil })
		}
		group.Go(func() error { return r.health.Run(ctx) })
		group.Go(func() error { return r.garbage.Follow(ctx) })
		group.Go(func() error { return certificate.New(r.Term, l.cfg.Certificates).Run(ctx) })
		group.Go(func() error { return addressroute.New(r.Term, l.cfg.AddressRoutes).Run(ctx) })
		group.Go(func() error { return quotastatus.Run(ctx, r.Term) })
		group.Go(func() error { return policystatus.Run(ctx, r.Term) })
		group.Go(func() error { return listings.Run(ctx, r.Term) })
		group.Go(func() error { return holds.Run(ctx, r.Term, r.names) })
		group.Go(func() error { return r.directories.Run(ctx) })
		if l.cfg.Aggregated != nil {
			group.Go(func() error { return apiservices.Run(ctx, r.Term, l.cfg.Aggregated()) })
		}
		if l.cfg.DNS.Open != nil {
			group.Go(func() error { return dnsrecords.Run(ctx, r.Term, l.cfg.DNS) })
		}
		if l.cfg.ClusterBackups != nil {
			group.Go(func() error { return backupschedule.New(r.Term, l.cfg.ClusterBackups).Run(ctx) })
		}
		if l.cfg.Maintenance != nil {
			spread := func(ctx context.Context) error { return r.rebalancer.Run(ctx, rebalance.Request{}, nil) }
			group.Go(func() error { return maintenance.New(r.Term, l.cfg.Maintenance, spread).Run(ctx) })
		}
		if r.pathMoves != nil {
			group.Go(func() error { return r.pathMoves.Run(ctx) })
		}
		if l.cfg.Registry != nil {
			group.Go(func() error { return r.updates.Run(ctx) })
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
	l.current = r
	for name := range l.streams {
		r.health.StreamOpened(name)
	}
}

func (l *Leader) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current = nil
}

// active returns the current term's components, or nil if this node is not the leader.
func (l *Leader) active() *leadership {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current
}

// Suspect records that reporter has started or stopped missing a node's heartbeats. It returns
// consensus.ErrNotLeader between terms.
func (l *Leader) Suspect(reporter string, report *skeinv1.SuspectRequest) error {
	r := l.active()
	if r == nil {
		return consensus.ErrNotLeader
	}

	r.health.Suspect(reporter, report)
	return nil
}

// StreamOpened records that a node's agent has opened a stream to this node.
func (l *Leader) StreamOpened(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.streams[node]++
	if l.current != nil {
		l.current.health.StreamOpened(node)
	}
}

// StreamClosed records that one of a node's streams has closed.
func (l *Leader) StreamClosed(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.streams[node]--
	if l.streams[node] > 0 {
		return
	}
	delete(l.streams, node)
	if l.current != nil {
		l.current.health.StreamClosed(node)
	}
}

// Heard records that a report arrived from a node.
func (l *Leader) Heard(node string) {
	if r := l.active(); r != nil {
		r.health.Heard(node)
	}
}

// EndpointsAcked records that a node no longer sends new connections to endpoints that were removed
// at or before the given log index.
func (l *Leader) EndpointsAcked(node string, index uint64) { l.acks.Set(node, index) }

// DrainEndpoint waits until no node sends new connections to a deleted Pod, that is, until each
// node has acknowledged the deletion, is considered lost, or has no running agent. It returns after
// at most five seconds; late lists the nodes that had not acknowledged by then.
func (l *Leader) DrainEndpoint(ctx context.Context, key state.Key, uid string) (late []string, err error) {
	r := l.active()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	return r.services.DrainEndpoint(ctx, key, uid)
}

// Wake starts the sleeping Deployments that a Service selects.
func (l *Leader) Wake(ctx context.Context, service state.Key) error {
	r := l.active()
	if r == nil {
		return consensus.ErrNotLeader
	}
	return r.sleep.Wake(ctx, service)
}

// Lease grants a node the leases for its own Pods and returns the UIDs that were granted.
// Leadership is confirmed with a quorum after the request arrives.
func (l *Leader) Lease(ctx context.Context, node string, pods []string) ([]string, error) {
	r := l.active()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	return r.health.Lease(ctx, node, pods)
}

// LeaseAddresses grants a node the leases on its assigned pool addresses and returns those
// addresses. It reclaims addresses that the node has released.
func (l *Leader) LeaseAddresses(ctx context.Context, node string, claims []*skeinv1.AddressClaim) ([]string, error) {
	r := l.active()
	if r == nil {
		return nil, consensus.ErrNotLeader
	}
	var requested, released []lease.Claim
	for _, c := range claims {
		addr, err := netip.ParseAddr(c.GetAddress())
		if err != nil {
			continue // an invalid address has no holder
		}
		claim := lease.Claim{Addr: addr, Generation: c.GetGeneration(), Held: c.GetHeld(), Conflict: c.GetConflict()}
		if c.GetReleased() {
			released = append(released, claim)
		} else {
			requested = append(requested, claim)
		}
	}
	granted, err := r.services.LeaseAddresses(ctx, node, requested, released)
	out := make([]string, len(granted))
	for i, a := range granted {
		out[i] = a.String()
	}
	return out, err
}

// ReportVolumes records a node's report on the replicas of its volumes. It returns once the report
// is committed.
func (l *Leader) ReportVolumes(ctx context.Context, node string, batch []reports.Report) error {
	r := l.active()
	if r == nil {
		return consensus.ErrNotLeader
	}
	return r.volumes.Report(ctx, node, batch)
}

// PathMoveActivity returns what the move of a project's host paths is doing, if this node runs it.
func (l *Leader) PathMoveActivity(namespace string) (pathmoves.Activity, bool) {
	r := l.active()
	if r == nil || r.pathMoves == nil {
		return pathmoves.Activity{}, false
	}
	return r.pathMoves.Activity(namespace)
}

// Throttles lists the actions that the leader is currently delaying. It returns nil on other nodes.
func (l *Leader) Throttles() []nodehealth.Throttle {
	if r := l.active(); r != nil {
		return r.health.Throttles.List(time.Now())
	}
	return nil
}

// Controllers returns each controller's queue statistics for this term, by name. It returns nil if
// this node is not the leader.
func (l *Leader) Controllers() map[string]reconcile.Stats {
	r := l.active()
	if r == nil {
		return nil
	}
	out := make(map[string]reconcile.Stats, len(r.controllers))
	for _, c := range r.controllers {
		out[c.Name] = c.Queue.Stats()
	}
	return out
}

// Refusal explains why no node can currently run a Pod, or returns nil if some node can. ok is
// false if this node is not the leader or the Pod does not exist.
func (l *Leader) Refusal(key state.Key) (refusal *scheduling.Refusal, ok bool) {
	r := l.active()
	if r == nil {
		return nil, false
	}
	r.Cache.Lock()
	defer r.Cache.Unlock()
	p := r.Cache.Pods[key]
	if p == nil {
		return nil, false
	}

	refusal = r.Cache.View.Explain(p.Placed())
	if refusal != nil && refusal.Nodes > 0 {
		refusal.Outlook = r.preemption.Outlook(p)
	}
	return refusal, true
}

// RecordEvent records an event that a node reported about itself or one of its Pods. The caller
// must have checked that the node may report the event.
func (l *Leader) RecordEvent(e *corev1.Event) {
	r := l.active()
	if r == nil {
		return
	}
	o := e.InvolvedObject
	r.Events.Add(controller.NewEvent(controller.Subject{Kind: o.Kind, ApiVersion: o.APIVersion, Namespace: o.Namespace, Name: o.Name, Uid: string(o.UID)},
		e.Type, e.Reason, e.Message))
}
