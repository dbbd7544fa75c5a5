package deployment

import (
	"maps"
	"strings"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

func (d *Controller) clear() {
	d.deployments = map[string]state.Key{}
	d.revisions = map[string]*revision{}
	d.uids = map[state.Key]string{}
	d.byParent = map[string]map[string]*revision{}
	d.stages = map[string]stage{}
	d.trials = workload.Trials{}
	d.config = newConfigs()
	d.sizes = map[string]size{}
	d.pulled = map[string]*core.NextPull{}
	d.layerNodes = map[string]map[string]int{}
	d.adopted = map[state.Key]*adoptedSet{}
}

// putDeployment indexes a Deployment. row is nil if it was deleted.
func (d *Controller) putDeployment(key state.Key, row *state.Row) error {
	if old := d.uids[key]; old != "" && (row == nil || old != row.UID) {
		d.removeDeployment(old) // deleted, and possibly recreated between two syncs
	}
	if row == nil {
		return nil
	}
	d.uids[key] = row.UID
	d.deployments[row.UID] = key
	d.queue.Add(key)
	d.budgets.MarkStale(key.Namespace) // the replica count may have changed
	return nil
}

func (d *Controller) removeDeployment(uid string) {
	key := d.deployments[uid]
	delete(d.uids, key)
	delete(d.deployments, uid)
	delete(d.stages, uid)
	delete(d.sizes, uid)
	delete(d.pulled, uid)
	delete(d.layerNodes, uid)
	d.budgets.Release(key)
	d.config.setReferences(key, nil)
}

// putRevision indexes a Revision. row is nil if it was deleted.
func (d *Controller) putRevision(key state.Key, row *state.Row) error {
	if old := d.uids[key]; old != "" && (row == nil || old != row.UID) {
		d.removeRevision(old)
	}
	if row == nil {
		return nil
	}
	r, err := newRevisionInfo(row)
	if err != nil {
		return err
	}
	d.setHealthyAt(r)
	if old := d.revisions[r.uid]; old != nil && old.deployment != r.deployment { // orphaned or adopted
		d.removeRevision(r.uid)
	}
	d.uids[r.key] = r.uid
	d.revisions[r.uid] = r
	siblings := d.byParent[r.deployment]
	if siblings == nil {
		siblings = map[string]*revision{}
		d.byParent[r.deployment] = siblings
	}
	siblings[r.uid] = r
	if parent, ok := d.deployments[r.deployment]; ok {
		d.queue.Add(parent)
	}
	return nil
}

func (d *Controller) setHealthyAt(r *revision) {
	if r.status.Healthy == nil {
		return
	}
	if old := d.revisions[r.uid]; old != nil && old.status.Healthy != nil && old.status.Healthy.Equal(r.status.Healthy) {
		r.healthyAt = old.healthyAt
		return
	}
	r.healthyAt = d.Cache.LocalTime(r.status.Healthy.Time)
}

func (d *Controller) removeRevision(uid string) {
	r := d.revisions[uid]
	delete(d.revisions, uid)
	delete(d.trials, uid)
	delete(d.uids, r.key)
	if siblings := d.byParent[r.deployment]; siblings != nil {
		delete(siblings, r.uid)
		if len(siblings) == 0 {
			delete(d.byParent, r.deployment)
		}
	}
	if parent, ok := d.deployments[r.deployment]; ok {
		d.queue.Add(parent)
	}
}

// podChanged enqueues the Deployment of a Pod.
func (d *Controller) podChanged(old, cur *cache.Pod) {
	if cur == nil && old.Exclusive {
		if ns, name, ok := strings.Cut(old.ExclusiveIn, "/"); ok { // the Deployment may have been recreated
			d.queue.Add(state.Key{Kind: object.KindDeployment, Namespace: ns, Name: name})
		}
	}
	for key := range workload.Reclaimable(cur, object.LabelTemplateHash, maps.Values(d.deployments)) {
		d.queue.Add(key)
	}
	p := cur
	if p == nil || p.Owner == "" && old != nil { // deleted or released
		p = old
	}
	if p.OwnerKind != object.KindRevision {
		d.adoptedPodChanged(p)
		return
	}
	if key, ok := d.WorkloadOf(p); ok {
		d.queue.Add(key)
	}
}
