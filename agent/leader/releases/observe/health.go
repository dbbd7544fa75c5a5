package observe

import (
	"cmp"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/release"
)

const (
	// maxExits is the number of exits at which a container fails a release, as it does a revision.
	maxExits = 2
	// revisionDelay is how long after the write of a workload a revision may be created for it.
	revisionDelay = 5 * time.Second
)

// Status returns the state of a step's workload.
func (o *Observer) Status(s *release.Step) (status plan.Status, _ error) {
	if s.Service == "" {
		return status, nil
	}

	pods, err := list[*corev1.Pod](o, object.KindPod, object.LabelIndex(release.LabelService, s.Service))
	if err != nil {
		return status, err
	}
	pods = slices.DeleteFunc(pods, func(pod *corev1.Pod) bool { return pod.Labels[release.LabelProject] != o.namespace })
	status.Running = slices.ContainsFunc(pods, o.mayRun)

	row, exists := o.term.Store.Get(KeyOf(o.namespace, s.Workload))
	if !exists {
		status.Health = plan.Failed
		status.Reason = "it was deleted"
		return status, nil
	}

	d, err := o.decode(row)
	if err != nil {
		return status, err
	}
	if d.program == "" {
		d.program = plan.ProgramOf(d.object)
		d.writes = object.MountsOf(nil, d.object).Writable()
	}

	status.Program = d.program
	status.Images = plan.ImagesOf(d.object)
	status.Writes = d.writes
	status.ReplacesPulled = slices.ContainsFunc(s.Images, func(change release.ImageChange) bool {
		return object.ReplacesPulledImage(o.term.Store, o.namespace, change.From, change.To)
	})
	status.Reason = "it is not ready"
	status.Hint = `for details, run "skein explain ` + object.KindOf(d.object).Singular + "/" + s.Workload.Name + " -n " + o.namespace + `"`

	switch workload := d.object.(type) {
	case *appsv1.Deployment:
		err = o.judgeDeployment(&status, s, d, pods)
	case *appsv1.DaemonSet:
		judgeDaemonSet(&status, s, workload, ownedBy(pods, workload))
	case *batchv1.Job:
		judgeJob(&status, workload, ownedBy(pods, workload))
	default:
		status.Health = plan.Healthy
		status.Available = true
	}

	status.Reason = plan.Clip(status.Reason)
	return status, err
}

// ownedBy returns the Pods of an owner that are not terminating.
func ownedBy(pods []*corev1.Pod, owner metav1.Object) []*corev1.Pod {
	return slices.DeleteFunc(slices.Clone(pods), func(pod *corev1.Pod) bool {
		return pod.DeletionTimestamp != nil || !metav1.IsControlledBy(pod, owner)
	})
}

func judgeJob(status *plan.Status, job *batchv1.Job, pods []*corev1.Pod) {
	addPods(status, pods)

	switch condition := batch.FinishedCondition(job); condition.Type {
	case batchv1.JobComplete:
		status.Health = plan.Healthy
	case batchv1.JobFailed:
		status.Health = plan.Failed
		status.Reason = condition.Message
	default:
	}
}

func judgeDaemonSet(status *plan.Status, s *release.Step, set *appsv1.DaemonSet, pods []*corev1.Pod) {
	progress := object.KindOf(set).Progress(set, pods)
	complete := len(pods) >= int(set.Status.DesiredNumberScheduled)
	status.Available = progress.Done && complete && allUp(pods)

	if s.NewProgram && !progress.Done {
		pods = slices.DeleteFunc(pods, func(pod *corev1.Pod) bool { return !pod.CreationTimestamp.After(s.Since) })
	}
	addPods(status, pods)

	switch {
	case progress.RolledBack && set.Annotations[object.AnnotationRollbackTarget] != s.KnownRollback:
		status.Health = plan.RolledBack
		status.Reason = progress.Failure
	case status.Available:
		status.Health = plan.Healthy
	case progress.Kept:
		status.Health = plan.Failed
		status.Reason = progress.Failure
	case hasFailingPod(s, pods):
		status.Health = plan.Failed
	}
}

func (o *Observer) judgeDeployment(status *plan.Status, s *release.Step, row *decodedRow, pods []*corev1.Pod) error {
	d := row.object.(*appsv1.Deployment)
	desired, current, err := o.revisionsOf(row)
	if current != nil {
		status.Images = plan.ImagesOf(current)
	}

	status.Stopped = kind.Deref(d.Spec.Replicas) == 0 && !autoscaling.Asleep(d)
	progress := apps.Progress(d)
	if d.Spec.Paused {
		status.Health = plan.Healthy // it waits for its user
	}
	if err != nil || current == nil || d.Status.ObservedGeneration < d.Generation {
		status.Blocked = apps.MissingConfig(d) != ""
		status.Reason = cmp.Or(apps.MissingConfig(d), status.Reason)
		return err
	}

	own := slices.DeleteFunc(ownedBy(pods, current), core.PodFinished)
	addPods(status, own)

	want := kind.Deref(d.Spec.Replicas)
	hasOthers := slices.ContainsFunc(pods, func(pod *corev1.Pod) bool {
		return object.DeploymentOf(pod) == d.Name && !slices.Contains(own, pod) && o.mayRun(pod)
	})
	status.Ready = len(own) == int(want) && !hasOthers && allUp(own)
	status.Available = status.Ready && d.Status.AvailableReplicas == want
	failed := progress.Reason == apps.ReasonRevFailed || progress.Reason == apps.ReasonProgressDeadline
	mayRecover := !s.NewProgram && (len(s.Files) > 0 || s.Revive) // the revision has failed before this step

	switch {
	case isRolledBack(s, d, desired, current):
		status.Health = plan.RolledBack
		status.Reason = cmp.Or(desired.Status.Failure, &object.RevisionFailure{Message: progress.Message}).Message
	case status.Available, d.Spec.Paused, progress.Reason == apps.ReasonCanary:
		status.Health = plan.Healthy
	case failed && !mayRecover && current.Status.Failure != nil:
		status.Health = plan.Failed
		status.Reason = current.Status.Failure.Message
	case hasFailingPod(s, own):
		status.Health = plan.Failed
	}
	return nil
}

// revisionsOf returns the revision of a Deployment's template, and the one that it runs. Both are nil
// until the Deployment's controller has chosen them.
func (o *Observer) revisionsOf(row *decodedRow) (desired, current *object.Revision, _ error) {
	d := row.object.(*appsv1.Deployment)
	revisions, err := list[*object.Revision](o, object.KindRevision, object.OwnerIndex(string(d.UID)))
	if len(revisions) == 0 {
		return nil, nil, err
	}

	hash := o.desiredRevision(row)
	target := kind.JSONAnnotation[object.RollbackTarget](d, object.AnnotationRollbackTarget)
	for _, rev := range revisions {
		if rev.Hash() == hash {
			desired = rev
		}
		if target != nil && target.Wanted == hash && rev.Name == target.Revision {
			current = rev
		}
	}

	newest := slices.MaxFunc(revisions, func(a, b *object.Revision) int { return cmp.Compare(a.Spec.Number, b.Spec.Number) })
	if current == nil && desired == newest {
		current = desired
	}
	return desired, current, nil
}

// desiredRevision returns the hash of a Deployment's template and configuration.
func (o *Observer) desiredRevision(row *decodedRow) string {
	d := row.object.(*appsv1.Deployment)

	var config []uint64
	for _, key := range object.ConfigKeys(d) {
		if stored, exists := o.term.Store.Get(key); exists {
			config = append(config, stored.Version)
		}
	}

	if row.revision == "" || !slices.Equal(config, row.config) {
		row.revision = object.DesiredRevisionOf(d, o.term.Store.Get, object.ContentHash(o.term.Sealer)).Hash
		row.config = config
	}
	return row.revision
}

// isRolledBack reports whether a Deployment's controller has rejected the revision of a step.
func isRolledBack(s *release.Step, d *appsv1.Deployment, desired, current *object.Revision) bool {
	if desired == nil || desired == current || d.Annotations[object.AnnotationRollbackTarget] == s.KnownRollback {
		return false
	}

	target := kind.JSONAnnotation[object.RollbackTarget](d, object.AnnotationRollbackTarget)
	restartedSince := s.In(release.StepUpdated) && desired.Applied().After(s.Since.Add(revisionDelay))
	return target.By == object.ByRollback && !restartedSince
}

// hasFailingPod reports whether a container that has run since a step was written will not recover. The
// crashes of a new template are left to the workload's controller.
func hasFailingPod(s *release.Step, pods []*corev1.Pod) bool {
	return slices.ContainsFunc(pods, func(pod *corev1.Pod) bool {
		if core.PodCondition(pod, corev1.PodReady).Reason == object.ReasonStopped {
			return true
		}

		problem := core.ProblemOf(pod)
		crashes := problem.Exits >= maxExits || problem.Severity == core.Fatal
		isNew := !s.Since.IsZero() && !pod.CreationTimestamp.Time.Before(s.Since)
		return crashes && isNew && !s.NewProgram
	})
}

func allUp(pods []*corev1.Pod) bool {
	return !slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return !core.PodReady(pod) && !hasExited(pod) })
}

// hasExited reports whether all containers of a Pod have exited and are not being restarted.
func hasExited(pod *corev1.Pod) bool {
	containers := pod.Status.ContainerStatuses
	runs := slices.ContainsFunc(containers, func(c corev1.ContainerStatus) bool { return c.State.Terminated == nil })
	return pod.Status.Phase == corev1.PodRunning && len(containers) > 0 && !runs
}

// addPods adds the state of a workload's current Pods.
func addPods(status *plan.Status, pods []*corev1.Pod) {
	status.ExitCodes = map[string]int{}
	for _, pod := range pods {
		for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
			if !core.PodReady(pod) && plan.IsCrash(cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated)) {
				status.Crashed = true
			}
			if c.ContainerID == "" {
				continue
			}

			status.Started = append(status.Started, c.Name)
			if c.State.Terminated != nil {
				status.ExitCodes[c.Name] = int(c.State.Terminated.ExitCode)
			}
		}

		if hasExited(pod) {
			status.Exited = append(status.Exited, pod.Name)
		}
		if ready := core.PodCondition(pod, corev1.PodReady); ready.Reason == object.ReasonUnhealthy {
			status.Unhealthy = plan.Clip(ready.Message)
		}

		if !core.PodReady(pod) && !core.PodFinished(pod) {
			severity := core.ProblemOf(pod).Severity
			status.Reason = core.WhyNotReady(pod)
			status.Unschedulable = status.Unschedulable || severity == core.Unschedulable
			status.Blocked = status.Blocked || slices.Contains([]core.Severity{core.Unschedulable, core.Blocked, core.Fatal}, severity)
		}
	}
}
