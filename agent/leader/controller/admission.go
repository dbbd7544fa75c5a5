package controller

import (
	"context"
	"crypto/sha256"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// An Admission passes the new objects of one plan through admission webhooks and Pod Security. The
// planner holds the turn while it uses an Admission, and calls End when the plan is complete.
type Admission struct {
	// Waiting reports whether an object was left out because it is not admitted yet or was refused.
	Waiting bool
	// Refusal describes why an object was refused. It is empty if none was.
	Refusal string

	term  *Term
	queue *reconcile.Queue[state.Key]
	key   state.Key
	about Subject

	namespace *corev1.Namespace // read for the first Pod

	asked map[*draftGroup]int // number of drafts that the plan asked for
	start []func()            // admissions to start after the plan
	bytes int                 // size of the admitted objects in the plan
}

// NewAdmission starts the admission of the objects that a plan creates. key is added to queue
// whenever planning again would have another result. Refusals are reported as Events on about.
func (t *Term) NewAdmission(queue *reconcile.Queue[state.Key], key state.Key, about Subject) Admission {
	return Admission{term: t, queue: queue, key: key, about: about}
}

// Pod returns the Pod to create in place of pod, or nil if the plan must leave the Pod out. It
// returns pod itself if no webhook or RuntimeClass applies and the namespace accepts it. The caller has applied
// LimitRanges and the ServiceAccount to pod, and holds the cache's lock.
func (a *Admission) Pod(pod *corev1.Pod, workload object.Object) *corev1.Pod {
	pod = a.placed(pod)
	if !a.matches(pod) && a.meetsStandard(pod) {
		if pod.Spec.RuntimeClassName == nil && pod.Spec.Overhead == nil {
			return pod
		}
		// Term.review reports why the class refuses a Pod.
		if out := pod.DeepCopy(); store.ApplyRuntimeClass(a.term.Store, &out.Spec) == nil {
			return out
		}
	}
	out, ok := a.take(podRequest(pod, workload)).(*corev1.Pod)
	if !ok {
		return nil
	}
	// The Pod that the draft replaces may be deleted by now, so the draft's record of it is kept. An
	// eviction entitles the new Pod to exceed a quota, so it is kept only while it lasts.
	if replaced := object.Replaces(pod); replaced != nil {
		object.RecordReplacedPod(out, *replaced)
	} else if old := object.Replaces(out); old != nil && old.Reason == string(corev1.DisruptionTarget) {
		delete(out.Annotations, kind.AnnotationReplacedPod)
	}
	a.term.Cache.SetLimits(out) // for containers that a webhook added
	if core.AccountOf(&out.Spec) != core.AccountOf(&pod.Spec) {
		delete(out.Annotations, podspec.AnnotationTokenMounted)
		a.term.ApplyAccount(out, workload)
	}
	return out
}

// placed returns a Pod whose bind mounts are where the project's placement has them now. The template of an
// earlier Revision may predate a move.
func (a *Admission) placed(pod *corev1.Pod) *corev1.Pod {
	if pod.Annotations[inplace.Annotation] == "" {
		return pod
	}

	p, _ := object.PlacementOf(a.term.Store, pod.Namespace) // the node refuses a wrong mount
	out := *pod
	if template, _ := object.PodTemplateOf(&out); p.Apply(template) {
		return &out
	}
	return pod
}

// Object is like Pod for a Job or a claim. account is the ServiceAccount in kube-system that
// Kubernetes uses for the same request.
func (a *Admission) Object(obj object.Object, account string) object.Object {
	if !a.matches(obj) {
		return obj
	}
	return a.take(request{draft: clone(obj), account: account})
}

func (a *Admission) matches(obj object.Object) bool {
	return a.term.Admitter != nil && a.term.Admitter.MatchesCreate(obj)
}

// meetsStandard reports whether a Pod meets the Pod Security level of its namespace. Term.review
// reports why another Pod does not.
func (a *Admission) meetsStandard(pod *corev1.Pod) bool {
	var err error
	if a.namespace == nil {
		a.namespace, err = a.term.namespace(pod.Namespace)
	}
	return err == nil && podsecurity.Enforce(a.namespace, pod) == nil
}

// take returns a copy of an admitted object that equals the request's draft. If there is none, take
// returns nil and arranges for the draft to be admitted.
func (a *Admission) take(r request) object.Object {
	ds := a.term.drafts
	hash := r.hash()
	ds.mu.Lock()
	defer ds.mu.Unlock()
	o := a.owner()
	g := o.groups[hash]
	if g == nil {
		g = &draftGroup{}
		o.groups[hash] = g
	}
	if a.asked == nil {
		a.asked = map[*draftGroup]int{}
	}
	i := a.asked[g]
	if i == 0 {
		a.dropUnusable(g)
	}
	a.asked[g]++
	switch {
	case i < len(g.drafts) && g.drafts[i].admitted != nil:
		d := g.drafts[i]
		if a.bytes > 0 && a.bytes+d.size > MaxPodBytes {
			return nil // webhooks enlarged the objects; storing the others requeues the owner
		}
		a.bytes += d.size
		out := clone(d.admitted)
		if !r.keepsTime {
			out.SetCreationTimestamp(r.draft.GetCreationTimestamp())
		}
		return out
	case i < len(g.drafts):
	case g.backoff == 0, len(g.drafts) == 0 && !time.Now().Before(g.retryAt): // retry one at a time
		ctx, cancel := context.WithCancel(context.Background())
		d := &draft{group: g, cancel: cancel}
		g.drafts = append(g.drafts, d)
		a.start = append(a.start, func() { ds.admit(ctx, o, d, r) })
	}
	a.Waiting = true
	if a.Refusal == "" {
		a.Refusal = g.refusal
	}
	return nil
}

// owner returns the owner's drafts, creating the entry if necessary. The caller holds drafts.mu.
func (a *Admission) owner() *draftOwner {
	ds := a.term.drafts
	queue := a.queue
	key := a.key
	o := ds.owners[key]
	if o == nil {
		o = &draftOwner{
			requeue: func() { queue.Add(key) }, calls: make(chan struct{}, maxCallsPerOwner),
			groups: map[[sha256.Size]byte]*draftGroup{},
		}
		o.expiry = time.AfterFunc(draftLifetime, func() { ds.expire(key, o) })
		ds.owners[key] = o
	}
	o.about = a.about
	return o
}

// dropUnusable drops the admitted drafts that are too old, or whose generated name is taken.
func (a *Admission) dropUnusable(g *draftGroup) {
	for _, d := range slices.Clone(g.drafts) {
		if d.admitted == nil {
			continue
		}
		_, taken := a.term.Store.Get(object.KeyOf(d.admitted))
		if taken && d.admitted.GetGenerateName() != "" || time.Since(d.at) > draftLifetime {
			a.term.drafts.drop(d)
		}
	}
}

// LastRefusal returns why an object of the owner's previous plan was refused, or "".
func (a *Admission) LastRefusal() (why string) {
	ds := a.term.drafts
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if o := ds.owners[a.key]; o != nil {
		for _, g := range o.groups {
			why = max(why, g.refusal)
		}
	}
	return why
}

// End drops the owner's drafts that the plan did not ask for, and starts admitting the new ones.
// It must be called even if the plan failed. It does nothing for the zero Admission.
func (a *Admission) End() {
	if a.term == nil {
		return
	}
	t := a.term
	ds := a.term.drafts
	ds.mu.Lock()
	defer ds.mu.Unlock()
	o := ds.owners[a.key]
	if o == nil {
		return
	}
	if len(a.asked) == 0 {
		ds.forget(a.key)
		return
	}
	o.expiry.Reset(draftLifetime)
	for hash, g := range o.groups {
		ds.truncate(g, a.asked[g])
		if a.asked[g] == 0 {
			delete(o.groups, hash)
		}
	}
	if start := a.start; len(start) > 0 {
		a.start = nil
		ds.wg.Go(func() {
			// Wait until the plan is committed, because a webhook may look up the draft's owner.
			t.turn <- struct{}{}
			<-t.turn
			for _, admit := range start {
				ds.wg.Go(admit)
			}
		})
	}
}
