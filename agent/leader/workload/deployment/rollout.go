package deployment

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

// A rollout holds the state for building one proposal. It is used with the cache lock held.
type rollout struct {
	*Controller
	d        *appsv1.Deployment
	row      *state.Row
	now      time.Time // wall clock time
	strategy strategy
	ports    workload.Ports

	hash      string // hash of the desired revision
	exact     string // like hash, but always with the live ConfigMaps and Secrets
	config    []object.RevisionConfig
	missing   []state.Key           // config that a new revision needs but that does not exist
	adopts    *revision             // revision without config copies that gets them in this step
	requested *revision             // revision matching hash; nil until it is created
	current   *revision             // revision to run: requested, unless rollback overrides it
	base      *revision             // runs the other replicas during a canary or a pause; may be nil
	proven    *revision             // serves while current is on trial; nil if there is a base
	rollback  object.RollbackTarget // the revision that runs in place of requested; zero if none
	revisions []*revision
	sets      []*adoptedSet
	pods      podSets
	without   map[state.Key]bool   // Pods to treat as deleted
	toReplace []object.ReplacedPod // Pods that still need a replacement; nil until computed
	indexes   map[int]bool         // replica indexes in use, nil until assignReplicaClaims needs them
	number    int64                // highest Revision number, including proposed Revisions
	batched   bool                 // the transaction includes proposals for other Deployments
	undoing   bool                 // an undo with data keeps all Pods from running

	target  *object.Revision                  // Revision of the new Pods; nil if it is not needed
	changed bool                              // target must be written
	trimmed map[string]bool                   // Revisions being deleted, by UID
	counts  map[string]*object.RevisionStatus // by Revision UID
	health  map[string]revisionHealth         // health changes, by Revision UID
	failure *rolloutFailure                   // why the current revision is failing, or nil
	recheck time.Duration                     // delay until a failure during the trial period is confirmed, or 0
	held    string                            // why old Pods cannot be removed yet

	step    step
	freed   []string // Pods removed in this step whose quota no new Pod has taken yet
	out     workload.Proposal
	reached stage // progress once out is committed

	onlyCounts bool // out only updates the ready counts of an unfinished rollout
}

// load reads the Deployment's Revisions and Pods from the cache.
func (e *rollout) load(without map[state.Key]bool) {
	for _, rev := range e.byParent[e.row.UID] {
		e.revisions = append(e.revisions, rev)
		e.number = max(e.number, rev.number)
	}
	slices.SortFunc(e.revisions, func(a, b *revision) int {
		return cmp.Or(cmp.Compare(a.number, b.number), a.key.Compare(b.key))
	})
	e.computeHash()
	e.chooseRevision()
	e.sets = e.adoptedSets()
	if e.current == nil && !e.lacksConfig() { // the new revision continues their numbering
		for _, set := range e.sets {
			e.number = max(e.number, set.number)
		}
	}
	e.strategy.proportional = apps.FollowsKubernetes(e.d)
	e.strategy.rescaled = e.specChanged() && !e.isReapplied()
	e.sortPods(without)
}

// sortPods groups the Pods by revision.
func (e *rollout) sortPods(without map[state.Key]bool) {
	e.without = without
	e.pods = podSets{}
	e.strategy.exclusive = core.Exclusive(e.d.Spec.Template.Annotations)
	restart := object.RestartOf(e.d)
	for _, rev := range e.revisions {
		for _, p := range e.Cache.ByOwner[rev.uid] {
			switch {
			case without[p.Key]:
			case rev == e.current && p.Evicted == "" && !p.Predates(restart):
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
	for _, set := range e.sets {
		for _, p := range e.Cache.ByOwner[set.uid] {
			if !without[p.Key] {
				e.pods.old = append(e.pods.old, p)
			}
		}
	}
	e.pods.hasBase = e.base != nil
	if e.proven != nil {
		e.pods.proven = e.proven.uid
	}
	e.pods.neededPorts = e.neededPorts(slices.Concat(e.pods.current, e.pods.base))
	e.pods.conflictingPod = e.conflictingPod(slices.Concat(e.pods.current, e.pods.base), e.pods.old)
	e.pods.holdsQuota = e.holdsQuota()
	if e.current != nil {
		e.pods.currentUID = e.current.uid
	}
	if e.current != nil && e.current.perReplica { // a rollback keeps the Deployment's newer template
		e.strategy.keepReplicaClaims()
	}
	e.allowMoves()
	e.strategy.reporting = e.Cache.ReportingSince
	e.strategy.unproven = e.unprovenRevision()
	e.strategy.settleTime = e.settleTime(time.Now())
	if e.strategy.exclusive {
		e.pods.present = max(e.occupied(without), len(e.pods.current)+len(e.pods.base)+len(e.pods.old))
	}
}

// write plans the next step and adds it to the proposal.
func (e *rollout) write() error {
	if e.Cache.Terminating[e.d.Namespace] {
		return nil // its Pods are deleted with the namespace
	}
	e.out.Admission = e.NewAdmission(e.queue, e.row.Key, e.out.About)
	defer e.out.EndAdmission()
	e.forgetHealthInRestore()
	if err := e.detectFailure(); err != nil {
		return err
	}
	if err := e.planStep(); err != nil {
		return err
	}
	e.removeOverQuota()
	e.applyEvictions()
	if err := e.pullFirst(); err != nil {
		return err
	}
	e.spareAdopted()
	keepsQuota := e.keepQuota()
	e.step.requeueIn(e.recheck)
	e.out.RequeueAfter = e.step.requeueAfter
	if limit := controller.PodsPerStep(e.largestObject(), e.copyBytes()); max(e.step.create, e.step.restore, len(e.step.remove)) > limit {
		e.out.RequeueAfter = time.Nanosecond
		e.step.create = min(e.step.create, limit)
		e.step.restore = min(e.step.restore, limit)
		e.step.remove = e.step.remove[:min(len(e.step.remove), limit)]
	}
	e.splitLargeStep()
	if err := e.revision(); err != nil {
		return err
	}
	if err := e.awaitData(); err != nil {
		return err
	}
	created := e.draft(e.target, e.step.create)
	restored, err := e.draftRestored()
	if err != nil {
		return err
	}
	if keepsQuota && e.out.Admission.Waiting { // the removals and creations must share a transaction
		created = newPods{}
		restored = newPods{}
		e.step.remove = nil
	}
	e.step.create = len(created.pods)
	e.step.restore = len(restored.pods)
	if err := e.takeQuota(); err != nil {
		return err
	}
	if err := e.create(created); err != nil {
		return err
	}
	if err := e.create(restored); err != nil {
		return err
	}
	if err := e.removePods(); err != nil {
		return err
	}
	if err := e.imageGate().Withdraw(e.allPods()); err != nil {
		return err
	}

	room := e.trimHistory()
	if !e.batched {
		if err := e.shrinkAdopted(room); err != nil {
			return err
		}
	}
	return e.finish()
}

// revision selects the Revision for new Pods, creating it if necessary. finish writes it.
func (e *rollout) revision() error {
	if e.current == nil && e.lacksConfig() {
		e.step.create = 0
		return nil
	}
	if e.current == nil {
		e.number++
		e.target = NewRevision(e.d, e.hash, e.number, e.UID(), e.now)
		e.target.Spec.Deployment = settingsOf(e.d)
		e.ports.Annotate(e.target)
		e.changed = true
		e.out.AddEvent(e.out.About, corev1.EventTypeNormal, "NewRevision", "created revision %d (%s)", e.number, e.target.Name)
		if e.strategy.hostPath != "" && len(e.revisions) > 0 {
			e.out.AddEvent(e.out.About, corev1.EventTypeNormal, "StopFirst", "each old Pod is stopped before a new one starts, because both would write to host path %s", e.strategy.hostPath)
		}
		return e.copyConfig(e.target)
	}
	adopting := e.adopts != nil && e.adopts == e.current
	if e.step.create == 0 && !e.isReapplied() && !adopting {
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
	e.target = rev
	if adopting {
		return e.adoptConfig(rev)
	}
	return nil
}

// read decodes a Revision. It returns a conflict error if the stored version differs from the
// cached one.
func (e *rollout) read(rev *revision) (*object.Revision, error) {
	row, ok := e.Store.Get(rev.key)
	if !ok || row.Version != rev.version {
		return nil, &state.ConflictError{Key: rev.key, Want: rev.version}
	}
	return object.Decode[object.Revision](row)
}

// create proposes new Pods. Pods that fit on a node are scheduled immediately, so that binding them
// does not need a second Raft round trip.
func (e *rollout) create(batch newPods) error {
	rev := batch.rev
	pods := batch.pods
	requests := batch.requests
	if len(pods) == 0 {
		return nil
	}
	if workload.HasClaims(requests) {
		return e.createUnplaced(rev, pods)
	}
	e.UpdateLoads()
	e.preferPulled(rev, &requests[0])
	refused := 0
	for i, c := range e.choose(requests) {
		controller.SetScheduled(pods[i], c, e.now)
		object.RecordPlacement(pods[i], c)
		if err := e.out.Put(pods[i], 0); err != nil {
			return err
		}
		if c.Refused != nil {
			refused++
			e.out.AddEvent(controller.AboutObject(pods[i]), corev1.EventTypeWarning, "FailedScheduling", "%s", c.Refused)
			continue
		}
		requests[i].Node = c.Node
		e.out.Scheduled = append(e.out.Scheduled, requests[i])
		e.out.AddEvent(controller.AboutObject(pods[i]), corev1.EventTypeNormal, "Scheduled", "assigned to %s", c.Node)
	}
	e.recordCreated(rev, len(pods))
	return nil
}

// createUnplaced proposes unscheduled Pods. The scheduler later binds each Pod together with its
// claims.
func (e *rollout) createUnplaced(rev *object.Revision, pods []*corev1.Pod) error {
	for _, p := range pods {
		if err := e.out.Put(p, 0); err != nil {
			return err
		}
	}
	e.recordCreated(rev, len(pods))
	return nil
}

func (e *rollout) recordCreated(rev *object.Revision, n int) {
	total := strconv.Itoa(e.podsAfterStep())
	switch {
	case len(e.pods.base)+len(e.pods.old)+e.step.restore > 0:
		total += " across all revisions, not counting terminating Pods"
	case slices.ContainsFunc(e.pods.current, func(p *cache.Pod) bool { return p.Deleting }):
		total += ", not counting terminating Pods"
	}
	e.out.AddEvent(e.out.About, corev1.EventTypeNormal, "ScaledUp", "created %s of revision %d, for a total of %s", controller.PodsText(n), rev.Spec.Number, total)
}

// podsAfterStep returns how many Pods count against maxSurge once the step is taken. Terminating
// Pods do not count. A failed Pod counts only while it is waiting to be replaced.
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

// restored returns the revision that keeps Pods running alongside the current revision: the base
// revision or the proven revision.
func (e *rollout) restored() *revision { return cmp.Or(e.base, e.proven) }

func (e *rollout) removePods() error {
	byReason := map[string]int{}
	for _, gone := range e.step.remove {
		op, err := controller.StopPod(e.Store, gone.pod, e.now)
		if err != nil {
			return err
		}
		if op != nil {
			e.out.Ops = append(e.out.Ops, op)
			byReason[gone.why]++
			e.countFailedPod(gone.pod)
			e.out.AddEvent(controller.AboutPod(gone.pod), corev1.EventTypeNormal, "Killing", "stopping: %s", gone.why)
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		e.out.AddEvent(e.out.About, corev1.EventTypeNormal, "ScaledDown", "removed %s: %s", controller.PodsText(byReason[reason]), reason)
	}
	return nil
}

// trimHistory proposes deleting old Revisions that have no Pods and exceed the history limit. It
// keeps the rollback candidate. It also keeps the requested Revision, because that Revision records
// the reason for a rollback. It returns how many more entries the history may have.
func (e *rollout) trimHistory() (room int) {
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
	if apps.FollowsKubernetes(e.d) && !apps.RollsBack(e.d) && !e.isProgressing() {
		last = nil // the cluster will not return to it
	}
	for _, rev := range empty[:max(0, len(empty)-keep)] {
		if rev == last || rev == e.requested || rev == e.restored() {
			continue
		}
		e.out.Ops = append(e.out.Ops, object.RemoveAt(e.Store, rev.key, rev.version, e.now))
		e.trimmed[rev.uid] = true
	}
	return max(0, keep-len(empty))
}

// finish proposes the new status. If the status is unchanged, it adds a check that the Deployment
// has not been modified.
func (e *rollout) finish() error {
	before := e.d.Status
	hasOtherOps := len(e.out.Ops) > 0
	requeueAfter := e.status()
	if requeueAfter > 0 && (e.out.RequeueAfter == 0 || requeueAfter < e.out.RequeueAfter) {
		e.out.RequeueAfter = requeueAfter
	}
	if err := e.revisionStatus(); err != nil {
		return err
	}
	if err := e.out.Finish(e.d, e.row); err != nil {
		return err
	}
	e.onlyCounts = !hasOtherOps && len(e.out.Ops) > 0 && e.changesOnlyCounts(&before)
	return nil
}
