// Package replica decides where volume data is stored: which volumes form consistency groups, which
// nodes keep replicas, and when volumes move or fail over. The nodes transfer the data. The owner
// of a volume is the node that has the data that Pods use.
package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// resyncInterval is how often all volumes are reconciled even if nothing has changed, because a
// timeout for a lost node may have expired.
const resyncInterval = time.Minute

// A Config holds the dependencies of a Controller.
type Config struct {
	// DiskUsed returns the used fraction of a node's disk and whether that is known. If nil, no
	// disk usage is known.
	DiskUsed func(node string) (float64, bool)
	// Budgets decides which Pods may be stopped for a move.
	Budgets *disruption.Controller
	// Generation returns how often the cluster has been recovered from an older Raft log. If nil,
	// it never has.
	Generation func() uint64
}

// A Controller decides where volume data is stored.
type Controller struct {
	*controller.Term
	cfg            Config
	queue          *reconcile.Queue[state.Key]
	seenGeneration uint64 // last VolumeGeneration seen; guarded by the cache's lock

	termState
	mu      sync.Mutex            // guards reports, places, absent, mirrors and orphans
	reports map[replicaKey]Report // latest report on each replica in this term
	places  map[string]Places     // by node
	// absent holds the data that was missing from each node's last report. The value is true if the
	// data was also missing from the report before.
	absent  map[string]map[absence]bool
	mirrors map[string]map[string]storage.MirrorCopy // latest reports in this term, by node and volume ID
	orphans map[string]map[string]time.Time          // since when each of those copies has had no PersistentVolume

	nodesChanged atomic.Bool // a node changed since the suitabilities were computed
	anyMirrored  atomic.Bool // the last pass found a mirrored volume
}

// New returns a controller for one term.
func New(t *controller.Term, cfg Config) *Controller {
	return &Controller{
		Term: t, cfg: cfg, queue: controller.NewQueue(), reports: map[replicaKey]Report{}, places: map[string]Places{}, absent: map[string]map[absence]bool{},
		mirrors: map[string]map[string]storage.MirrorCopy{}, orphans: map[string]map[string]time.Time{}, termState: newTermState(),
	}
}

// Controller returns the controller for the leader to run.
func (c *Controller) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "volumes", Queue: c.queue, Reconcile: c.reconcile, Resync: resyncInterval,
		Watches: cache.Watches{
			OnNode: func(old, now *cache.Node) {
				if old == nil || now == nil || !old.SameHealth(now) || old.Place.Cordoned != now.Place.Cordoned || old.Place.Unfit != now.Place.Unfit || old.Place.Full != now.Place.Full || drainsVolumes(old) != drainsVolumes(now) ||
					(old.Drain.Leaving == nil) != (now.Drain.Leaving == nil) || !maps.Equal(old.Place.Labels, now.Place.Labels) {
					c.nodesChanged.Store(true)
					c.queue.Add(controller.Everything)
				}
			},
			OnPod: func(old, now *cache.Pod) {
				if now == nil && old != nil && len(old.Lasting()) > 0 { // a move may be waiting for this Pod to stop
					c.queue.Add(controller.Everything)
				}
				if now != nil && old != nil && old.Fenced != now.Fenced { // automatic failover may be waiting for its lease
					c.queue.Add(controller.Everything)
				}
				if now != nil && old != nil && old.Phase != now.Phase && len(now.Lasting()) > 0 && c.anyMirrored.Load() { // mirrors need its images
					c.queue.Add(controller.Everything)
				}
			},
			OnUpdate: func() {
				if c.seenGeneration != c.Cache.VolumeGeneration {
					c.seenGeneration = c.Cache.VolumeGeneration
					c.queue.Add(controller.Everything)
				}
			},
		},
	}
}

func (c *Controller) reconcile(ctx context.Context, key state.Key) error {
	if c.Format() < storage.FormatVolumeCopies {
		return nil // an older build may become the leader and misread the state
	}
	return c.Step(ctx, key, func(ctx context.Context, _ state.Key) (time.Duration, error) { return c.sync(ctx) })
}

// sync runs one pass and returns the delay until the next one is due.
func (c *Controller) sync(ctx context.Context) (time.Duration, error) {
	release, err := c.TakeTurn(ctx)
	if err != nil {
		return 0, err
	}
	defer release()
	p, err := c.begin()
	if err != nil {
		return 0, err
	}
	c.forgetRemovedNodes()
	errs := []error{p.recoverVolumes()}
	for _, v := range p.volumes {
		for _, step := range steps {
			if err := step(p, v); err != nil {
				errs = append(errs, fmt.Errorf("persistentvolume %s: %w", v.Name, err)) // continue with the other volumes
				break
			}
		}
	}
	if err := p.write(); err != nil {
		return 0, err
	}
	if _, err := c.Commit(ctx, p.ops); err != nil {
		return 0, err
	}
	c.Events.Add(p.events...)
	return p.requeueAfter, errors.Join(errs...)
}

// steps run in order for each volume. Each sees the previous step's changes, and may modify the
// volume and add operations and events to the pass. A step requests another pass with [pass.after].
var steps = []func(*pass, *volume) error{
	(*pass).place, (*pass).checkInventory, (*pass).confirmMirror, (*pass).failoverMirrored, (*pass).failover, (*pass).moveAny,
	(*pass).chooseReplicas, (*pass).convert, (*pass).recreatePods, (*pass).recordFailoverProblem,
}

// A volume is a PersistentVolume in a pass. Changes are written at the end of the pass.
type volume struct {
	*corev1.PersistentVolume
	Claim  *corev1.PersistentVolumeClaim // nil if deleted
	own    storage.Ownership             // working copy
	Copies []storage.VolumeReplica       // working copy of state.Replicas
	Move   *storage.VolumeMove           // working copy of state.Move
	state  *storage.VolumeState

	group  *group // its consistency group
	used   bool   // a Pod uses it or waits for it
	placed bool   // this pass has chosen the nodes for its replicas
}

// id returns the name of the volume's directory.
func (v *volume) id() string { return v.Spec.CSI.VolumeHandle }

// owner returns the node whose directory the Pods use.
func (v *volume) owner() string { return storage.VolumeNode(v.PersistentVolume) }

// about returns the subject for a volume's events. This is the volume's claim if there is one,
// since users know the claim's name.
func (v *volume) about() controller.Subject {
	if v.Claim != nil {
		return controller.AboutObject(v.Claim)
	}
	return controller.AboutObject(v.PersistentVolume)
}

// A pass is one reconciliation of all volumes, and the transaction that it builds.
type pass struct {
	*Controller
	now          time.Time // wall time, for reported timestamps
	nodes        map[string]*node
	volumes      []*volume
	ops          []*logv1.Op
	events       []controller.Event
	requeueAfter time.Duration
}

// after requests another pass within d.
func (p *pass) after(d time.Duration) {
	if p.requeueAfter == 0 || d < p.requeueAfter {
		p.requeueAfter = d
	}
}

// event records an event about a volume once the transaction is committed.
func (p *pass) event(v *volume, kind, reason, text string) {
	p.events = append(p.events, controller.NewEvent(v.about(), kind, reason, text))
}

// begin starts a pass by reading all nodes and all built-in volumes.
func (c *Controller) begin() (*pass, error) {
	p := &pass{Controller: c, now: c.Now()}
	p.readNodes()
	if c.nodesChanged.Swap(false) || time.Since(c.suitableSince) > suitabilityTTL {
		c.suitable = map[suitabilityKey]suitability{}
		c.suitableSince = time.Now()
	}
	for _, row := range c.Store.List(object.KindPersistentVolume, "", "") {
		v, err := c.read(row)
		if err != nil {
			return nil, err
		}
		if v == nil {
			continue
		}

		p.volumes = append(p.volumes, v)
		if v.own.Mirrored {
			p.readMirror(v)
		}
		for _, replica := range v.Copies {
			if n := p.nodes[replica.Node]; n != nil {
				n.replicas++
			}
		}
	}
	p.formGroups()
	return p, nil
}

// read decodes a PersistentVolume. It returns nil if the volume is not a built-in volume on one
// node, or if its data is being deleted.
func (c *Controller) read(row *state.Row) (*volume, error) {
	pv, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil {
		return nil, err
	}
	v := &volume{PersistentVolume: pv, own: storage.OwnershipOf(pv)}
	if !storage.IsManaged(pv) || pv.Spec.ClaimRef == nil || v.owner() == "" || pv.DeletionTimestamp != nil {
		return nil, nil
	}
	if v.state, err = object.VolumeStateOf(c.Store, pv); err != nil {
		return nil, err
	}
	v.Copies = v.state.Replicas
	v.Move = v.state.Move
	if _, released := storage.KeptUntil(pv); released {
		return v, nil
	}
	claim, ok := c.Store.Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: pv.Spec.ClaimRef.Namespace, Name: pv.Spec.ClaimRef.Name})
	if ok {
		if v.Claim, err = object.Decode[corev1.PersistentVolumeClaim](claim); err != nil {
			return nil, err
		}
		if v.Claim.Spec.VolumeName != pv.Name {
			v.Claim = nil
		}
	}
	return v, nil
}

// write adds the operations for all changes to the volumes and to the nodes' assignments.
func (p *pass) write() error {
	for _, v := range p.volumes {
		if v.own.Mirrored {
			p.writeMirror(v)
		} else if !v.Move.Converts() {
			p.dropMirror(v)
		}
		if err := p.put(v); err != nil {
			return err
		}
	}
	p.deleteOrphans(object.KindVolumeState, object.KindPersistentVolume)
	p.deleteOrphans(object.KindVolumeAssignment, object.KindNode)
	return p.assign()
}

func (p *pass) put(v *volume) error {
	v.state.Replicas = v.Copies
	v.state.Move = v.Move
	if v.own.Mirrored {
		v.state.Replicas = nil
	}
	storage.SetOwnership(v.PersistentVolume, v.own)
	ops, err := object.PutVolumeState(p.Store, p.Format(), v.PersistentVolume, v.state)
	p.ops = append(p.ops, ops...)
	return err
}

// deleteOrphans deletes the objects of a kind for which no owner of the same name exists.
func (p *pass) deleteOrphans(kind, ownerKind string) {
	for _, row := range p.Store.List(kind, "", "") {
		if _, ok := p.Store.Get(state.Key{Kind: ownerKind, Name: row.Key.Name}); !ok {
			p.ops = append(p.ops, object.Remove(row, p.Now()))
		}
	}
}
