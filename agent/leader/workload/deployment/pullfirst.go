package deployment

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/scheduling"
)

// targetName returns the name of the Revision to run, which may not exist yet.
func (e *rollout) targetName() string {
	if e.current != nil {
		return e.current.key.Name
	}
	return object.RevisionName(e.d.Name, e.hash)
}

func (e *rollout) allPods() []*cache.Pod {
	return slices.Concat(e.pods.current, e.pods.base, e.pods.old)
}

func (e *rollout) imageGate() workload.ImageGate {
	full := e.isLarge() && (e.current == nil || len(e.health) > 0) // see splitLargeStep
	return workload.ImageGate{Term: e.Term, Out: &e.out, Revision: e.targetName(), Deferred: e.batched || full}
}

// pendingPull returns the pull that the rollout is waiting for, or nil.
func (e *rollout) pendingPull() *core.NextPull {
	return workload.PendingPull(e.allPods(), e.targetName())
}

// pullFirst cancels the removal of old Pods that stop before their successors start, until their
// nodes have the new images. If the strategy stops all old Pods together, it keeps all or none.
func (e *rollout) pullFirst() error {
	if len(e.pods.current) > 0 {
		delete(e.pulled, e.row.UID)
	}
	if e.strategy.startsFirst() && len(e.pods.neededPorts) == 0 && e.pods.conflictingPod == nil && e.pods.holdsQuota == nil {
		return nil
	}
	outdated := func(r removal) bool { return r.pod.Active() && (e.current == nil || r.pod.Owner != e.current.uid) }
	if !slices.ContainsFunc(e.step.remove, outdated) {
		return nil
	}
	next, err := e.successor()
	if err != nil {
		return err
	}
	spare := -e.strategy.replicas // ready Pods that need no successor
	for _, p := range e.allPods() {
		if p.Active() && p.Ready {
			spare++
		}
	}
	held := map[*cache.Pod]bool{}
	surplus := map[*cache.Pod]bool{}
	for _, r := range e.step.remove {
		switch {
		case r.pod.Active() && r.pod.Ready && spare > 0:
			surplus[r.pod] = true
			spare--
		case outdated(r):
			holds, err := e.imageGate().Holds(r.pod, next)
			if err != nil {
				return err
			}
			if holds {
				held[r.pod] = true
			} else if pull := r.pod.NextPull; pull != nil && pull.Done {
				e.pulled[e.row.UID] = pull
			}
		}
	}
	e.step.remove = slices.DeleteFunc(e.step.remove, func(r removal) bool {
		return held[r.pod] || len(held) > 0 && outdated(r) && e.stopsAllAtOnce(r.pod) && !surplus[r.pod] && r.pod.Evicted == ""
	})
	e.step.requeueIn(e.out.RequeueAfter)
	return nil
}

// preferPulled makes the only Pod of a Deployment prefer the node that has pulled its images, so
// that the outage does not include copying them. The preference has the lowest possible weight. It
// is lost with the leader.
func (e *rollout) preferPulled(rev *object.Revision, request *scheduling.Pod) {
	pull := e.pulled[e.row.UID]
	if pull == nil || pull.Revision != rev.Name || e.strategy.replicas != 1 {
		return
	}
	shape := *request.Shape
	var rules scheduling.Rules
	if shape.Rules != nil {
		rules = *shape.Rules
	}
	node := scheduling.Term{Names: []scheduling.Match{{Op: scheduling.In, Values: []string{pull.Node}}}}
	rules.Preferred = append(slices.Clip(rules.Preferred), scheduling.PreferredTerm{Weight: 1, Term: node})
	shape.Rules = scheduling.NewRules(rules)
	request.Shape = &shape
}

// successor returns a Pod of the revision to run. The Pod is not stored.
func (e *rollout) successor() (*corev1.Pod, error) {
	var rev *object.Revision
	if e.current == nil {
		rev = NewRevision(e.d, e.hash, e.number+1, "", e.now)
	} else {
		var err error
		if rev, err = e.read(e.current); err != nil {
			return nil, err
		}
	}
	next := NewPod(rev, 0, "", e.now)
	e.ApplyAccount(next, e.d)
	return next, nil
}
