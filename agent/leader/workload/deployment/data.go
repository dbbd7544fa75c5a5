package deployment

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// The first Pod of a new revision waits for a snapshot of the Deployment's mirrored volumes. This
// controller only requests the snapshot in the Deployment's History. Package releases takes it, and
// ends the wait even if that fails.

// putHistory enqueues the Deployments that may be waiting for a History.
func (d *Controller) putHistory(key state.Key, _ *state.Row) error {
	name := release.DeploymentOf(key.Name)
	for _, deployment := range d.deployments {
		if deployment.Namespace == key.Namespace && (name == "" || deployment.Name == name) {
			d.queue.Add(deployment)
		}
	}
	return nil
}

// createNothing postpones the step's new Pods.
func (e *rollout) createNothing(reason string) {
	e.step.create = 0
	e.step.restore = 0
	e.held = reason
}

// awaitData postpones new Pods during an undo, and until the previous revision's data is saved.
func (e *rollout) awaitData() error {
	if e.undoing {
		e.createNothing("waiting for an undo or a release")
		return nil
	}
	if !e.startsNewRevision() {
		return nil
	}
	_, closed := e.Store.Get(object.ClosureKey(e.d.Namespace))
	if closed && e.d.Labels[release.LabelProject] == e.d.Namespace {
		return nil // the trial has a snapshot
	}

	h, err := object.HistoryOf(e.Store, e.d)
	if err != nil {
		return err
	}
	last := h.Head()
	switch {
	case h.Pending() != nil:
		e.createNothing("waiting for a snapshot of its volumes")
		return nil
	case h.Reverted == e.hash, last != nil && last.Next == e.target.Spec.Number:
		return nil
	}
	return e.requestSnapshot(h)
}

// startsNewRevision reports whether the step creates the first Pods of a revision that follows
// another one and mounts a mirrored volume.
func (e *rollout) startsNewRevision() bool {
	if e.step.create == 0 || e.target == nil || len(e.pods.current) > 0 || !e.isProgressing() {
		return false
	}
	if !slices.ContainsFunc(e.revisions, func(rev *revision) bool { return rev != e.current }) {
		return false
	}
	return slices.ContainsFunc(object.MountsOf(e.Store, e.target).WritableClaims(), func(claim string) bool {
		return e.Cache.HasMirroredData(e.d.Namespace, claim)
	})
}

// predecessor returns the revision whose data the volumes have. Newer revisions than the last
// healthy one have had Pods only if that one's data was saved for them. After a rollback, the data
// belongs to the healthy revision again once the snapshot from before the failure is a day old.
func (e *rollout) predecessor(h *release.History) *revision {
	var newest *revision
	for _, rev := range e.revisions {
		if rev != e.current {
			newest = rev
		}
	}
	healthy := e.lastHealthy()
	if healthy == nil {
		return newest
	}

	record := h.Numbered(healthy.number)
	rolledBack := e.healthOf(newest).failure != nil && e.rollbackForbidden() == ""
	if record == nil || rolledBack && e.now.Sub(record.At) > object.MaxAttemptGap {
		return healthy
	}
	return newest
}

func (e *rollout) requestSnapshot(h *release.History) error {
	from := e.predecessor(h)
	previous, err := e.read(from)
	if err != nil {
		return err
	}
	if programOf(previous) == programOf(e.target) {
		return nil // a restart
	}

	running := slices.DeleteFunc(slices.Concat(e.pods.base, e.pods.old), func(p *cache.Pod) bool { return !e.Cache.MayRun(p) })
	stays := func(p *cache.Pod) bool {
		return !p.Deleting && !slices.ContainsFunc(e.step.remove, func(r removal) bool { return r.pod == p })
	}
	if len(running) > 0 && !slices.ContainsFunc(running, stays) {
		e.createNothing("waiting for the old Pods to stop before a snapshot")
		return nil
	}

	record := release.Release{
		Number: from.number, At: e.now.UTC().Truncate(time.Second), Outcome: release.Succeeded,
		Revision: from.key.Name, Next: e.target.Spec.Number,
		Data: release.PendingData(e.UID(), object.MountsOf(e.Store, previous, e.target).WritableClaims()),
	}
	record.Data.AfterStop = len(running) == 0
	if e.healthOf(from).healthy == nil {
		record.Outcome = release.Failed
	}
	h.Releases = append(h.Releases, record)
	h.Reverted = ""
	if h.UID == "" {
		h.UID = types.UID(e.UID())
	}

	e.createNothing("waiting for a snapshot of its volumes")
	return e.out.Put(h, object.Version(h))
}

// programOf identifies what a revision runs, apart from restarts.
func programOf(rev *object.Revision) string {
	template, _ := object.PodTemplateOf(rev)
	return object.RevisionHash(object.ProgramHash(template), rev.Spec.Config)
}
