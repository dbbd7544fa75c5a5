package deployment

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// A rollout is the work on one proposal. The cache is locked meanwhile.
type rollout struct {
	*Controller
	d        *appsv1.Deployment
	row      *state.Row
	now      time.Time // by the wall clock
	strategy strategy

	hash      string // of the revision that is wanted
	exact     string // the same, with the ConfigMaps and Secrets of now, though no revision may have these yet
	config    []object.RevisionConfig
	missing   []state.Key           // what a new revision lacks
	adopts    *revision             // that has no config yet, and gets it
	asked     *revision             // of that hash, nil before it is written
	current   *revision             // that runs or is to: asked, unless instead says otherwise
	base      *revision             // that keeps what the current one may not have yet, nil if none does
	proven    *revision             // that serves while the current one is on trial without a base, nil if none does
	rollback  object.RollbackTarget // what runs in place of asked; zero: nothing does
	revisions []*revision
	pods      podSets
	without   map[state.Key]bool   // Pods that count as gone
	toReplace []object.ReplacedPod // whom new Pods are yet to replace, nil before that is known
	indexes   map[int]bool         // replica indexes in use, nil until assignReplicaClaims needs them
	number    int64                // of the newest Revision, with those that are proposed
	batched   bool                 // other Deployments are proposed in the same transaction

	made    *object.Revision                  // that new Pods belong to, nil if there is no need to touch it
	changed bool                              // made must be written
	trimmed map[string]bool                   // Revisions that go, by uid
	counts  map[string]*object.RevisionStatus // by uid of the Revision
	health  map[string]revisionHealth         // by uid of the Revision, where they change
	failure *rolloutFailure                   // by which the current revision fails, nil if it does not
	held    string                            // why old Pods may not go yet

	step    step
	freed   []string // Pods that leave something of a quota in this step, which no new one has taken yet
	out     workload.Proposal
	reached stage // how far the rollout is once that is written

	onlyCounts bool // out says nothing but how many Pods are ready, on the way
}

// load sorts what there is into current and old.
func (e *rollout) load(without map[state.Key]bool) {
	for _, rev := range e.byParent[e.row.UID] {
		e.revisions = append(e.revisions, rev)
		e.number = max(e.number, rev.number)
	}
	slices.SortFunc(e.revisions, func(a, b *revision) int {
		return cmp.Or(cmp.Compare(a.number, b.number), a.key.Compare(b.key))
	})
	e.hashWanted()
	e.chooseRevision()
	e.sortPods(without)
}

// sortPods deals out the Pods by what they are made of.
func (e *rollout) sortPods(without map[state.Key]bool) {
	e.without, e.pods = without, podSets{}
	e.strategy.exclusive = core.Exclusive(e.d.Spec.Template.Annotations)
	for _, rev := range e.revisions {
		for _, p := range e.Cache.ByOwner[rev.uid] {
			switch {
			case without[p.Key]:
			case rev == e.current && p.Evicted == "":
				e.pods.current = append(e.pods.current, p)
			case rev == e.base && p.Evicted == "":
				e.pods.base = append(e.pods.base, p)
			default:
				e.pods.old = append(e.pods.old, p)
			}
			if !without[p.Key] && p.Exclusive {
				e.strategy.exclusive = true
			}
		}
	}
	e.pods.hasBase = e.base != nil
	if e.proven != nil {
		e.pods.proven = e.proven.uid
	}
	e.pods.wantPorts = e.portsWanted(slices.Concat(e.pods.current, e.pods.base))
	e.pods.inTheWay = e.inTheWay(slices.Concat(e.pods.current, e.pods.base), e.pods.old)
	e.pods.holdsQuota = e.holdsQuota()
	if e.current != nil {
		e.pods.currentUID = e.current.uid
	}
	e.strategy.settleTime = e.settleTime(time.Now())
	if e.strategy.exclusive {
		e.pods.present = max(e.occupied(without), len(e.pods.current)+len(e.pods.base)+len(e.pods.old))
	}
}

// write plans, and proposes the changes.
func (e *rollout) write() error {
	if e.Cache.Terminating[e.d.Namespace] {
		return nil // its Pods go with the namespace
	}
	if err := e.detectFailure(); err != nil {
		return err
	}
	e.step = e.strategy.Plan(e.pods, time.Now())
	e.leaveQuota()
	e.applyEvictions()
	e.keepQuota()
	e.out.Again = e.step.again
	if most := controller.PodsPerStep(e.largestObject(), e.copyBytes()); max(e.step.create, e.step.restore, len(e.step.remove)) > most {
		e.out.Again = time.Nanosecond
		e.step.create, e.step.restore = min(e.step.create, most), min(e.step.restore, most)
		e.step.remove = e.step.remove[:min(len(e.step.remove), most)]
	}
	e.splitLargeStep()
	if err := e.revision(); err != nil {
		return err
	}
	if err := e.takeQuota(); err != nil {
		return err
	}
	if err := e.create(e.made, e.step.create); err != nil {
		return err
	}
	if err := e.restore(); err != nil {
		return err
	}
	if err := e.removePods(); err != nil {
		return err
	}
	e.trimHistory()
	return e.finish()
}

// revision finds the Revision that new Pods belong to, proposed if need be.
// finish writes it.
func (e *rollout) revision() error {
	if e.current == nil && e.lacksConfig() {
		e.step.create = 0
		return nil
	}
	if e.current == nil {
		e.number++
		e.made = NewRevision(e.d, e.hash, e.number, e.UID(), e.now)
		e.changed = true
		e.out.AddEvent(e.out.About, corev1.EventTypeNormal, "NewRevision", "revision %d is %s", e.number, e.made.Name)
		if e.strategy.hostPath != "" && len(e.revisions) > 0 {
			e.out.AddEvent(e.out.About, corev1.EventTypeNormal, "StopFirst", "each old Pod ends before a new one begins, as they write to %s of their machine", e.strategy.hostPath)
		}
		return e.copyConfig(e.made)
	}
	learns := e.adopts != nil && e.adopts == e.current
	if e.step.create == 0 && !e.isReapplied() && !learns {
		return nil
	}
	rev, err := e.read(e.current)
	if err != nil {
		return err
	}
	if e.isReapplied() {
		e.number++
		rev.Spec.Number = e.number
		rev.Annotations = maps.Clone(rev.Annotations)
		if rev.Annotations == nil {
			rev.Annotations = map[string]string{}
		}
		rev.Annotations[apps.AnnotationReapplied] = e.now.UTC().Format(time.RFC3339)
		e.changed = true
	}
	e.made = rev
	if learns {
		return e.adoptConfig(rev)
	}
	return nil
}

// read decodes a Revision, which must be as the cache has it.
func (e *rollout) read(rev *revision) (*object.Revision, error) {
	row, ok := e.Store.Get(rev.key)
	if !ok || row.Version != rev.version {
		return nil, &state.ConflictError{Key: rev.key, Want: rev.version}
	}
	return object.Decode[object.Revision](row)
}

// create proposes new Pods, placed already where they fit: that saves the way
// through the log that binding them later would take.
func (e *rollout) create(rev *object.Revision, n int) error {
	if n == 0 {
		return nil
	}
	made := make([]*corev1.Pod, n)
	asked := make([]scheduling.Pod, len(made))
	var shape *scheduling.Shape
	var labels *scheduling.Labels
	for i := range made {
		made[i] = NewPod(rev, e.Random(), e.UID(), e.now)
		e.Cache.SetLimits(made[i])
		if i == 0 {
			shape, labels = cache.ShapeFor(made[i]), &scheduling.Labels{Namespace: rev.Namespace, Set: made[i].Labels}
		}
		asked[i] = scheduling.Pod{Key: made[i].Namespace + "/" + made[i].Name, Owner: string(rev.UID), Shape: shape, Labels: labels}
	}
	e.assignReplicaClaims(made)
	e.noteReplaced(made)
	for i, p := range made {
		old := object.Replaces(p)
		asked[i].Instead = old != nil && old.Reason == string(corev1.DisruptionTarget)
	}
	if len(shape.Claims) > 0 {
		return e.createUnplaced(rev, made)
	}
	e.UpdateLoads()
	refused := 0
	for i, c := range e.choose(asked) {
		controller.SetScheduled(made[i], c, e.now)
		object.NotePlaced(made[i], c)
		if err := e.out.Put(made[i], 0); err != nil {
			return err
		}
		if c.Refused != nil {
			refused++
			e.out.AddEvent(controller.AboutObject(made[i]), corev1.EventTypeWarning, "FailedScheduling", "%s", c.Refused)
			continue
		}
		asked[i].Node = c.Node
		e.out.Made = append(e.out.Made, asked[i])
		e.out.AddEvent(controller.AboutObject(made[i]), corev1.EventTypeNormal, "Scheduled", "placed on %s", c.Node)
	}
	e.tellCreated(rev, n)
	return nil
}

// createUnplaced proposes new Pods that the scheduler places, as it binds their claims with
// them.
func (e *rollout) createUnplaced(rev *object.Revision, made []*corev1.Pod) error {
	for _, p := range made {
		if err := e.out.Put(p, 0); err != nil {
			return err
		}
	}
	e.tellCreated(rev, len(made))
	return nil
}

func (e *rollout) tellCreated(rev *object.Revision, n int) {
	total := areText(e.podsAfterStep())
	switch {
	case len(e.pods.base)+len(e.pods.old)+e.step.restore > 0:
		total += " of all revisions, not counting terminating Pods"
	case slices.ContainsFunc(e.pods.current, func(p *cache.Pod) bool { return p.Deleting }):
		total += ", not counting terminating Pods"
	}
	e.out.AddEvent(e.out.About, corev1.EventTypeNormal, "ScaledUp", "made %s of revision %d, so that there %s", controller.PodsText(n), rev.Spec.Number, total)
}

// podsAfterStep counts the Pods that count against maxSurge once the step is taken: none that
// is terminating, and a failed one only while it waits for its replacement.
func (e *rollout) podsAfterStep() int {
	removed := map[*cache.Pod]bool{}
	for _, gone := range e.step.remove {
		removed[gone.pod] = true
	}
	n := e.step.create + e.step.restore
	for _, p := range slices.Concat(e.pods.current, e.pods.base) {
		if !p.Deleting && !removed[p] {
			n++
		}
	}
	for _, p := range e.pods.old {
		if p.Active() && !removed[p] {
			n++
		}
	}
	return n
}

// restored is the revision that keeps its Pods beside the current one.
func (e *rollout) restored() *revision { return cmp.Or(e.base, e.proven) }

// restore proposes Pods of the revision that keeps its own beside the current one.
func (e *rollout) restore() error {
	if e.step.restore == 0 {
		return nil
	}
	rev, err := e.read(e.restored())
	if err != nil {
		return err
	}
	return e.create(rev, e.step.restore)
}

func (e *rollout) removePods() error {
	why := map[string]int{}
	for _, gone := range e.step.remove {
		op, err := controller.StopPod(e.Store, gone.pod, e.now)
		if err != nil {
			return err
		}
		if op != nil {
			e.out.Ops = append(e.out.Ops, op)
			why[gone.why]++
			e.countFailedPod(gone.pod)
			e.out.AddEvent(controller.AboutPod(gone.pod), corev1.EventTypeNormal, "Killing", "stopped, as %s", gone.why)
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(why)) {
		e.out.AddEvent(e.out.About, corev1.EventTypeNormal, "ScaledDown", "removed %s, as %s", controller.PodsText(why[reason]), reason)
	}
	return nil
}

// trimHistory proposes the end of old Revisions without Pods beyond what history keeps. The
// one to go back to stays, and the one that was asked for, which says why it failed.
func (e *rollout) trimHistory() {
	keep := 10
	if e.d.Spec.RevisionHistoryLimit != nil {
		keep = int(*e.d.Spec.RevisionHistoryLimit)
	}
	e.trimmed = map[string]bool{}
	var empty []*revision
	for _, rev := range e.revisions {
		if rev != e.current && len(e.Cache.ByOwner[rev.uid]) == 0 {
			empty = append(empty, rev)
		}
	}
	last := e.lastHealthy()
	for _, rev := range empty[:max(0, len(empty)-keep)] {
		if rev == last || rev == e.asked || rev == e.restored() {
			continue
		}
		e.out.Ops = append(e.out.Ops, object.Delete(rev.key, rev.version))
		e.trimmed[rev.uid] = true
	}
}

// finish proposes the status as it will be, or makes sure that the Deployment is
// still what the proposal is based on.
func (e *rollout) finish() error {
	before, others := e.d.Status, len(e.out.Ops) > 0
	again := e.status()
	if again > 0 && (e.out.Again == 0 || again < e.out.Again) {
		e.out.Again = again
	}
	if err := e.revisionStatus(); err != nil {
		return err
	}
	if err := e.out.Finish(e.d, e.row); err != nil {
		return err
	}
	e.onlyCounts = !others && len(e.out.Ops) > 0 && e.changesOnlyCounts(&before)
	return nil
}

// areText says how many there are.
func areText(n int) string {
	if n == 1 {
		return "is one"
	}
	return fmt.Sprint("are ", n)
}
