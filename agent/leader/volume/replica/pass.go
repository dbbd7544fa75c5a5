package replica

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A pass is one reconciliation of all volumes, and the transaction that it builds.
type pass struct {
	// The controller, and the parts of it that most steps use.
	ctrl    *Controller
	term    *controller.Term
	reports *nodeReports
	memory  *termMemory

	// The input, read when the pass begins.
	now     time.Time // wall time, for reported timestamps
	nodes   map[string]*node
	volumes []*volume

	// The result.
	ops        []*logv1.Op
	events     []controller.Event // recorded once ops are committed
	removed    map[state.Key]bool // the Pods that ops delete
	nextPassIn time.Duration      // 0 if no step has requested another pass
}

// newPass returns a pass that has read no nodes or volumes.
func (c *Controller) newPass() *pass {
	return &pass{ctrl: c, term: c.term, reports: c.reports, memory: c.memory, now: c.term.Now(), removed: map[state.Key]bool{}}
}

// beginPass starts a pass by reading all nodes and all built-in volumes.
func (c *Controller) beginPass() (*pass, error) {
	p := c.newPass()
	p.readNodes()
	c.expireSuitabilities()

	for _, row := range c.term.Store.List(object.KindPersistentVolume, "", "") {
		v, err := c.readVolume(row)
		if err != nil {
			return nil, err
		}
		if v == nil {
			continue
		}

		p.volumes = append(p.volumes, v)
		p.readCovered(v)
		if v.ownership.Mirrored {
			p.readMirror(v)
		}
		for _, replica := range v.replicas {
			if n := p.nodes[replica.Node]; n != nil {
				n.replicas++
			}
		}
	}

	p.formGroups()
	return p, nil
}

// steps run in order for each volume. Each sees the previous step's changes, and may modify the
// volume and add operations and events to the pass. A step requests another pass with
// [pass.requeueAfter].
var steps = []func(*pass, *volume) error{
	(*pass).place,
	(*pass).checkInventory,
	(*pass).confirmMirror,
	(*pass).recordUnconfirmed,
	(*pass).failoverMirrored,
	(*pass).failover,
	(*pass).reserveSpace,
	(*pass).trackSnapshots,
	(*pass).revert,
	(*pass).moveAny,
	(*pass).chooseReplicas,
	(*pass).convert,
	(*pass).recreatePods,
	(*pass).recordFailoverProblem,
	(*pass).updateCapacity,
}

// reconcileVolume runs the steps for a volume, up to the first that fails.
func (p *pass) reconcileVolume(v *volume) error {
	for _, step := range steps {
		if err := step(p, v); err != nil {
			return err
		}
	}
	return nil
}

// requeueAfter requests another pass within delay.
func (p *pass) requeueAfter(delay time.Duration) {
	if p.nextPassIn == 0 || delay < p.nextPassIn {
		p.nextPassIn = delay
	}
}

// event records an event about a volume once the transaction is committed.
func (p *pass) event(v *volume, eventType, reason, text string) {
	p.eventAbout(v.subject(), eventType, reason, text)
}

func (p *pass) eventAbout(subject controller.Subject, eventType, reason, text string) {
	p.events = append(p.events, controller.NewEvent(subject, eventType, reason, text))
}

// warnOnce records a warning about why a volume cannot fail over or be converted, unless it repeats
// the previous one.
func (p *pass) warnOnce(v *volume, reason, text string) {
	if p.memory.lastWarning[v.id()] == text {
		return
	}
	p.memory.lastWarning[v.id()] = text
	p.event(v, corev1.EventTypeWarning, reason, text)
}

// write adds the operations for all changes to the volumes and to the nodes' assignments.
func (p *pass) write() error {
	for _, v := range p.volumes {
		if v.ownership.Mirrored {
			p.writeMirror(v)
		} else if !v.move.Converts() {
			p.dropMirror(v)
			if !v.state.AwaitsMirror {
				v.setThin(false, 0)
			}
		}
		if err := p.putVolume(v); err != nil {
			return err
		}
	}

	p.deleteOrphans(object.KindVolumeState, object.KindPersistentVolume)
	p.deleteOrphans(object.KindVolumeAssignment, object.KindNode)
	return p.assign()
}

// putVolume adds the operations that store a volume's working copies.
func (p *pass) putVolume(v *volume) error {
	v.state.Move = v.move
	v.state.Replicas = v.replicas
	if v.ownership.Mirrored {
		v.state.Replicas = nil // derived from the mirror record; see readMirror
	}
	storage.SetOwnership(v.pv, v.ownership)

	ops, err := object.PutVolumeState(p.term.Store, p.term.Format(), v.pv, v.state)
	p.ops = append(p.ops, ops...)
	return err
}

// putObject adds the operation that stores an object. version is 0 for a new object.
func (p *pass) putObject(obj object.Object, version uint64) error {
	op, err := object.Put(obj, version)
	if err != nil {
		return err
	}
	p.ops = append(p.ops, op)
	return nil
}

// deleteOrphans deletes the objects of a kind for which no owner of the same name exists.
func (p *pass) deleteOrphans(kind, ownerKind string) {
	for _, row := range p.term.Store.List(kind, "", "") {
		ownerKey := state.Key{Kind: ownerKind, Name: row.Key.Name}
		if _, exists := p.term.Store.Get(ownerKey); !exists {
			p.ops = append(p.ops, object.Remove(row, p.term.Now()))
		}
	}
}

// commit commits the transaction, and then records the events.
func (p *pass) commit(ctx context.Context) error {
	if _, err := p.term.Commit(ctx, p.ops); err != nil {
		return err
	}
	p.term.Events.Add(p.events...)
	return nil
}
