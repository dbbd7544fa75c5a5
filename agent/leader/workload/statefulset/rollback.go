package statefulset

import (
	"encoding/json"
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
	"github.com/skein-dev/skein/agent/object/printer"
)

const (
	// annotationFirstPod on a Revision holds the UID of the first Pod that was created from the
	// Revision. Once a second Pod is created, it holds severalPods.
	annotationFirstPod = "skein.dev/first-pod"
	severalPods        = "several"
	// startTimeout is how long the first Pod of a new revision may take to start a container. Fatal
	// problems trigger a rollback sooner.
	startTimeout = 10 * time.Minute
)

// rollBack runs the last healthy revision in place of the requested revision. It does so only if
// the requested revision's image was rejected before any Pod was created from it, or if a single Pod
// was ever created from it and that Pod cannot start any container.
// Once a container has run, it may have written data that the older version cannot read, so the
// decision is left to the user.
func (u *update) rollBack() error {
	desired := u.desired.obj
	first := u.firstPod()
	started := false
	if first != nil {
		pod, err := controller.ReadPod(u.Store, first)
		if err != nil {
			return err
		}
		started = core.Started(pod)
	}
	var target object.RollbackTarget
	if text := u.set.Annotations[object.AnnotationRollbackTarget]; text != "" {
		_ = json.Unmarshal([]byte(text), &target) // a malformed annotation is ignored
	}
	if target.Wanted == desired.Hash() && !started && u.hasRevision(target.Revision) {
		u.runInstead(target.Revision)
		return nil
	}
	if target.Wanted != "" {
		delete(u.set.Annotations, object.AnnotationRollbackTarget)
		if target.Wanted == desired.Hash() { // a container started after all, while the Pod was being stopped
			desired.Status.Failure = nil
			u.desired.changed = true
		}
	}
	fallback := u.strategy.stable
	if fallback == "" || desired.Status.Healthy != nil || started || u.strategy.onDelete || !apps.RollsBack(u.set) {
		return nil
	}
	failure, err := u.startFailure(first)
	if failure == nil || err != nil {
		return err
	}
	desired.Status.Failure = failure
	u.desired.changed = true
	text, err := json.Marshal(object.RollbackTarget{Wanted: desired.Hash(), Revision: fallback, By: object.ByRollback})
	if err != nil {
		return fmt.Errorf("encode rollback target: %w", err)
	}
	if u.set.Annotations == nil {
		u.set.Annotations = map[string]string{}
	}
	u.set.Annotations[object.AnnotationRollbackTarget] = string(text)
	u.runInstead(fallback)
	u.out.AddEvent(u.out.About, corev1.EventTypeWarning, object.ReasonRolledBack, "%s", u.rolledBackText())
	return nil
}

// startFailure returns why the requested revision cannot start, or nil if it still may. first is the
// result of firstPod.
func (u *update) startFailure(first *cache.Pod) (*object.RevisionFailure, error) {
	desired := u.desired.obj
	if pull := workload.RejectedPull(slices.Collect(maps.Values(u.pods)), desired.Name); pull != nil && desired.Annotations[annotationFirstPod] == "" {
		return workload.NewPullFailure(pull, u.now), nil
	}
	if first == nil || !first.Active() {
		return nil, nil
	}
	if left := startTimeout - time.Since(first.CreatedAt); left > 0 && (first.Problem == nil || first.Problem.Severity < core.Fatal) {
		u.out.RequeueIn(left)
		return nil, nil
	}
	return workload.NewFailure(u.Store, first, u.now)
}

// firstPod returns the only Pod ever created from the requested revision. It returns nil if there
// were several or the Pod no longer exists.
func (u *update) firstPod() *cache.Pod {
	for _, p := range u.pods {
		if p.Uid == u.desired.obj.Annotations[annotationFirstPod] {
			return p
		}
	}
	return nil
}

// recordPod updates annotationFirstPod on rev for a new Pod with the given UID.
func (u *update) recordPod(rev *revision, uid string) {
	existing := rev.obj.Annotations[annotationFirstPod]
	if existing == severalPods || existing == "" && rev.version != 0 && rev.obj.Status.Healthy != nil {
		return
	}
	if rev.obj.Annotations == nil {
		rev.obj.Annotations = map[string]string{}
	}
	if existing != "" {
		uid = severalPods
	}
	rev.obj.Annotations[annotationFirstPod] = uid
	rev.changed = true
}

func (u *update) hasRevision(name string) bool {
	return slices.ContainsFunc(u.revisions, func(r *revision) bool { return r.obj.Name == name })
}

func (u *update) runInstead(name string) {
	u.strategy.update = name
	u.strategy.stable = ""
}

// rolledBackText explains why the running revision differs from the template.
func (u *update) rolledBackText() string {
	i := slices.IndexFunc(u.revisions, func(r *revision) bool { return r.obj.Name == u.strategy.update })
	text := fmt.Sprintf("revision %d was rolled back to revision %d because none of its containers could start", u.desired.obj.Spec.Number, u.revisions[i].obj.Spec.Number)
	if f := u.desired.obj.Status.Failure; f != nil {
		text += ": " + workload.DescribeFailure(f)
	}
	return text
}

// conditions returns the StatefulSet's conditions. They report a rollback, an update that fits on
// no node, and a rejected claim or Pod.
func (u *update) conditions() []appsv1.StatefulSetCondition {
	old := u.set.Status.Conditions
	out := slices.DeleteFunc(slices.Clone(old), func(c appsv1.StatefulSetCondition) bool {
		return c.Type == apps.StatefulSetProgressing || c.Type == apps.StatefulSetReplicaFailure
	})
	add := func(c appsv1.StatefulSetCondition) {
		c.LastTransitionTime = controller.Stamp(u.now)
		if i := slices.IndexFunc(old, func(prev appsv1.StatefulSetCondition) bool { return prev.Type == c.Type && prev.Status == c.Status }); i >= 0 {
			c.LastTransitionTime = old[i].LastTransitionTime
		}
		out = append(out, c)
	}
	if u.strategy.update != u.desired.obj.Name {
		add(appsv1.StatefulSetCondition{Type: apps.StatefulSetProgressing, Status: corev1.ConditionFalse, Reason: object.ReasonRolledBack, Message: u.rolledBackText()})
	} else if u.held != "" {
		add(appsv1.StatefulSetCondition{Type: apps.StatefulSetProgressing, Status: corev1.ConditionFalse, Reason: apps.ReasonNoRoom, Message: u.held})
	}
	if u.forbidden != "" {
		add(appsv1.StatefulSetCondition{Type: apps.StatefulSetReplicaFailure, Status: corev1.ConditionTrue, Reason: "FailedCreate", Message: u.forbidden})
	} else if why := u.out.Admission.Refusal; why != "" {
		add(appsv1.StatefulSetCondition{Type: apps.StatefulSetReplicaFailure, Status: corev1.ConditionTrue, Reason: printer.ReasonNotAdmitted, Message: why})
	}
	return out
}
