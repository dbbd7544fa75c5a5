// Package replica decides where the data of volumes is: which volumes form consistency groups,
// which nodes keep replicas, and when volumes move or fail over. The nodes transfer the data.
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
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// lookEvery is how often all volumes are looked at, changed or not: a node may have been lost for
// too long meanwhile.
const lookEvery = time.Minute

// A Config is what a Controller needs besides its term.
type Config struct {
	// DiskUsed tells which share of the disk of a node is in use, 0 to 1, and whether that is
	// known; nil: it never is.
	DiskUsed func(node string) (float64, bool)
	// Budgets tell which Pods may be stopped for a move.
	Budgets *disruption.Controller
	// Recovered tells whether the cluster has ever gone on from an older log; nil: it has not.
	Recovered func() bool
}

// A Controller decides where the data of volumes is.
type Controller struct {
	*controller.Term
	cfg   Config
	queue *reconcile.Queue[state.Key]
	heard uint64 // the news of claims and volumes that were last acted on; the cache is locked

	memory
	mu      sync.Mutex         // guards what nodes have said
	reports map[copyKey]Report // the last of each copy, since this leader leads
	places  map[string]Places  // by node
	// absent has what each node lacked in its last report: true if it did in the one before too.
	absent map[string]map[absence]bool

	nodesChanged atomic.Bool // since the suitabilities were computed
}

// New returns a controller for one term.
func New(t *controller.Term, cfg Config) *Controller {
	return &Controller{Term: t, cfg: cfg, queue: controller.NewQueue(), reports: map[copyKey]Report{}, places: map[string]Places{}, absent: map[string]map[absence]bool{}, memory: newMemory()}
}

// Controller returns how to run it.
func (c *Controller) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "volumes", Queue: c.queue, Reconcile: c.reconcile, Resync: lookEvery,
		Watches: cache.Watches{
			OnNode: func(old, now *cache.Node) {
				if old == nil || now == nil || !old.SameHealth(now) || old.Place.Cordoned != now.Place.Cordoned || old.Place.Unfit != now.Place.Unfit || takesVolumes(old) != takesVolumes(now) ||
					!maps.Equal(old.Place.Labels, now.Place.Labels) {
					c.nodesChanged.Store(true)
					c.queue.Add(controller.Everything)
				}
			},
			OnPod: func(old, now *cache.Pod) {
				if now == nil && old != nil && len(old.Lasting()) > 0 { // a move may wait for its end
					c.queue.Add(controller.Everything)
				}
			},
			OnUpdate: func() {
				if c.heard != c.Cache.VolumeGeneration {
					c.heard = c.Cache.VolumeGeneration
					c.queue.Add(controller.Everything)
				}
			},
		},
	}
}

func (c *Controller) reconcile(ctx context.Context, key state.Key) error {
	if c.Format() < storage.FormatVolumeCopies {
		return nil // an older build may lead next, and would not know what it reads
	}
	return c.Step(ctx, key, func(ctx context.Context, _ state.Key) (time.Duration, error) { return c.look(ctx) })
}

// look makes one pass, and tells when the next is due if nothing changes.
func (c *Controller) look(ctx context.Context) (time.Duration, error) {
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
	problems := []error{p.recoverVolumes()}
	for _, v := range p.volumes {
		for _, step := range steps {
			if err := step(p, v); err != nil {
				problems = append(problems, fmt.Errorf("persistentvolume %s: %w", v.Name, err)) // the others go on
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
	return p.again, errors.Join(problems...)
}

// steps are what is done for each volume, in this order. Each reads the volume as the last one
// has left it, changes its fields, and may add operations and events to the pass. A step that has
// to look again in a while says so with [pass.after].
var steps = []func(*pass, *volume) error{
	(*pass).place, (*pass).checkInventory, (*pass).failover, (*pass).moveAny, (*pass).chooseCopies, (*pass).remakePods,
	(*pass).noteFailoverProblem,
}

// A volume is a PersistentVolume in a pass. Changes are written at the end of the pass.
type volume struct {
	*corev1.PersistentVolume
	Claim  *corev1.PersistentVolumeClaim // nil if that was deleted
	Copies []storage.VolumeCopy          // replaces state.Copies
	Move   *storage.VolumeMove           // replaces state.Move
	state  *storage.VolumeState

	group  *group // its consistency group
	used   bool   // a Pod uses it or waits for it
	placed bool   // this pass has chosen the nodes for its replicas
}

// id names the directory of a volume.
func (v *volume) id() string { return v.Spec.CSI.VolumeHandle }

// owner is the node whose directory the Pods use.
func (v *volume) owner() string { return storage.VolumeNode(v.PersistentVolume) }

// about is what events about a volume are of: its claim, which people know.
func (v *volume) about() controller.Subject {
	if v.Claim != nil {
		return controller.AboutObject(v.Claim)
	}
	return controller.AboutObject(v.PersistentVolume)
}

// A pass is one look at all volumes, and the transaction that it makes.
type pass struct {
	*Controller
	now     time.Time // on the wall, for what others are told
	nodes   map[string]*node
	volumes []*volume
	ops     []*logv1.Op
	events  []controller.Event
	again   time.Duration
}

// after has all looked at again in d, or earlier.
func (p *pass) after(d time.Duration) {
	if p.again == 0 || d < p.again {
		p.again = d
	}
}

// event tells what happened to a volume, once the transaction is written.
func (p *pass) event(v *volume, kind, reason, text string) {
	p.events = append(p.events, controller.NewEvent(v.about(), kind, reason, text))
}

// begin reads all nodes, and the volumes that are directories of skein's own.
func (c *Controller) begin() (*pass, error) {
	p := &pass{Controller: c, now: c.Now()}
	p.readNodes()
	if c.nodesChanged.Swap(false) || time.Since(c.suitableSince) > suitabilityTTL {
		c.suitable, c.suitableSince = map[suitabilityKey]suitability{}, time.Now()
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
		for _, copied := range v.Copies {
			if n := p.nodes[copied.Node]; n != nil {
				n.kept++
			}
		}
	}
	p.formGroups()
	return p, nil
}

// read opens a PersistentVolume. It answers nil if the volume is no directory on one node, or its
// data is given up.
func (c *Controller) read(row *state.Row) (*volume, error) {
	pv, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil {
		return nil, err
	}
	v := &volume{PersistentVolume: pv}
	if !storage.IsOwnVolume(pv) || pv.Spec.ClaimRef == nil || v.owner() == "" || pv.DeletionTimestamp != nil {
		return nil, nil
	}
	if v.state, err = object.VolumeStateOf(c.Store, pv); err != nil {
		return nil, err
	}
	v.Copies, v.Move = v.state.Copies, v.state.Move
	if _, released := storage.KeptUntil(pv); released {
		return v, nil
	}
	claim, there := c.Store.Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: pv.Spec.ClaimRef.Namespace, Name: pv.Spec.ClaimRef.Name})
	if there {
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
		if err := p.put(v); err != nil {
			return err
		}
	}
	p.deleteOrphans(object.KindVolumeState, object.KindPersistentVolume)
	p.deleteOrphans(object.KindVolumeAssignment, object.KindNode)
	return p.assign()
}

func (p *pass) put(v *volume) error {
	v.state.Copies, v.state.Move = v.Copies, v.Move
	ops, err := object.PutVolumeState(p.Store, p.Format(), v.PersistentVolume, v.state)
	p.ops = append(p.ops, ops...)
	return err
}

// deleteOrphans deletes the objects of a kind for which no owner of the same name exists.
func (p *pass) deleteOrphans(kind, ownerKind string) {
	for _, row := range p.Store.List(kind, "", "") {
		if _, ok := p.Store.Get(state.Key{Kind: ownerKind, Name: row.Key.Name}); !ok {
			p.ops = append(p.ops, object.Delete(row.Key, row.Version))
		}
	}
}
