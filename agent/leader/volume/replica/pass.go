package replica

import (
	"github.com/skein-dev/skein/agent/leader/volume/replica/assign"
	"github.com/skein-dev/skein/agent/leader/volume/replica/capacity"
	"github.com/skein-dev/skein/agent/leader/volume/replica/conversion"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failover"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failoverplan"
	"github.com/skein-dev/skein/agent/leader/volume/replica/forecast"
	"github.com/skein-dev/skein/agent/leader/volume/replica/inventory"
	"github.com/skein-dev/skein/agent/leader/volume/replica/mirrors"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/moves"
	"github.com/skein-dev/skein/agent/leader/volume/replica/placement"
	"github.com/skein-dev/skein/agent/leader/volume/replica/pods"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reverts"
	"github.com/skein-dev/skein/agent/leader/volume/replica/snapshots"
	"github.com/skein-dev/skein/agent/leader/volume/replica/targets"
	"github.com/skein-dev/skein/agent/leader/volume/replica/txn"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object"
)

// A pass is one reconciliation of all volumes. Its parts read one view and add to one transaction.
// Each part uses only those before it.
type pass struct {
	view *view.View
	txn  *txn.Txn

	pods        *pods.Stopper
	targets     *targets.Selector
	placement   *placement.Placer
	capacity    *capacity.Sizer
	planner     *failoverplan.Planner
	records     *mirrors.Records
	snapshots   *snapshots.Manager
	moves       *moves.Mover
	conversions *conversion.Converter
	reverts     *reverts.Reverter
	failover    *failover.Promoter
	inventory   *inventory.Checker
	assignments *assign.Builder
}

// newView returns a view that has read no nodes or volumes.
func (c *Controller) newView() *view.View { return view.New(c.term, c.volumes, c.reports) }

// newPass returns a pass that has read no nodes or volumes.
func (c *Controller) newPass() *pass {
	w := c.newView()
	t := txn.New(c.term, c.memory.txn, w.Now)
	p := &pass{view: w, txn: t}

	p.pods = &pods.Stopper{View: w, Txn: t, Budgets: c.cfg.Budgets}
	p.targets = &targets.Selector{View: w, Memory: c.memory.targets, Replacement: c.term.Replacement}
	p.placement = &placement.Placer{View: w, Txn: t, Targets: p.targets}
	p.capacity = &capacity.Sizer{View: w, Txn: t}
	p.planner = &failoverplan.Planner{View: w, Txn: t, Targets: p.targets}
	p.records = &mirrors.Records{View: w, Txn: t, Planner: p.planner}
	p.snapshots = &snapshots.Manager{
		View: w, Txn: t, Memory: c.memory.snapshots, Barriers: c.memory.barriers,
		Placement: p.placement,
	}
	p.moves = &moves.Mover{
		View: w, Txn: t,
		Pods: p.pods, Targets: p.targets, Planner: p.planner, Records: p.records,
	}
	p.conversions = &conversion.Converter{
		View: w, Txn: t,
		Pods: p.pods, Placement: p.placement, Records: p.records,
	}
	p.reverts = &reverts.Reverter{
		View: w, Txn: t,
		Pods: p.pods, Targets: p.targets, Planner: p.planner, Snapshots: p.snapshots, Moves: p.moves,
	}
	p.failover = &failover.Promoter{
		View: w, Txn: t, Memory: c.memory.failover, AwaitsReturn: c.awaitsReturn,
		Pods: p.pods, Targets: p.targets, Planner: p.planner, Records: p.records,
		Snapshots: p.snapshots, Moves: p.moves, Reverts: p.reverts,
	}
	p.inventory = &inventory.Checker{View: w, Txn: t, Pods: p.pods, Records: p.records, Reverts: p.reverts}
	p.assignments = &assign.Builder{View: w, Txn: t, AnyMirrored: &c.anyMirrored}
	return p
}

func (c *Controller) awaitsReturn(node string) bool { return c.term.Returns.Defer(node, c.queue) }

// beginPass starts a pass by reading all nodes and all built-in volumes.
func (c *Controller) beginPass() (*pass, error) {
	p := c.newPass()
	if err := p.view.Read(); err != nil {
		return nil, err
	}
	c.memory.targets.Expire(c.nodesChanged.Swap(false))

	for _, v := range p.view.Volumes {
		if v.Ownership.Mirrored {
			p.records.Read(v)
		}
		for _, replica := range v.Replicas {
			if n := p.view.Nodes[replica.Node]; n != nil {
				n.Replicas++
			}
		}
	}
	return p, nil
}

// reconcileVolume runs the steps for a volume, up to the first that fails. Each step sees the
// previous step's changes, and may modify the volume and add to the transaction.
func (p *pass) reconcileVolume(v *model.Volume) error {
	steps := [...]func(*model.Volume) error{
		p.inventory.CheckPlaces,
		p.inventory.CheckMissing,
		p.inventory.ConfirmMirror,
		p.failover.RecordUnconfirmed,
		p.failover.FailOverMirrored,
		p.failover.FailOverDirectory,
		p.capacity.ReserveSpace,
		p.snapshots.Track,
		p.reverts.Advance,
		p.moves.Advance,
		p.placement.Choose,
		p.conversions.Advance,
		p.pods.Recreate,
		p.planner.RecordFailoverProblem,
		p.capacity.UpdateCapacity,
	}
	for _, step := range steps {
		if err := step(v); err != nil {
			return err
		}
	}
	return nil
}

// write adds the operations for all changes to the volumes and to the nodes' assignments.
func (p *pass) write() error {
	for _, v := range p.view.Volumes {
		if v.Ownership.Mirrored {
			p.records.Write(v)
		} else if !v.Move.Converts() {
			p.conversions.DropMirror(v)
			if !v.State.AwaitsMirror {
				v.SetThin(false, 0)
			}
		}
		if err := p.txn.PutVolume(v); err != nil {
			return err
		}
	}

	p.txn.DeleteOrphans(object.KindVolumeState, object.KindPersistentVolume)
	p.txn.DeleteOrphans(object.KindVolumeAssignment, object.KindNode)
	return p.assignments.Write()
}

// Forecast returns a Forecast for c, which must be a controller on a snapshot of the cache that is
// never run. It uses the nodes' reports to the running controller live.
func (c *Controller) Forecast(live *Controller) (*forecast.Forecast, error) {
	c.reports.CopyMirrorsFrom(live.reports)

	p, err := c.beginPass()
	if err != nil {
		return nil, err
	}
	return forecast.New(forecast.Config{View: p.view, Targets: p.targets, Placement: p.placement, Planner: p.planner}), nil
}
