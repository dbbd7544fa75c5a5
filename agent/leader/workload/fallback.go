package workload

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// A Rollback is the automatic return of a workload to an earlier revision.
type Rollback struct {
	Workload object.Object
	Fallback *object.Revision
	// Later has the revisions that have followed Fallback, oldest first. The last one has failed.
	Later []*object.Revision
	// Pods returns the Pods of one of those revisions.
	Pods func(*object.Revision) []*cache.Pod
}

// Hazard returns why the fallback's images must not start on the present data, or "". See
// object.ReplacesPulledImage.
func (r Rollback) Hazard(store *state.Store) (string, error) {
	run, step, err := r.releaseStep(store)
	if err != nil {
		return "", err
	}

	later := r.Later
	failed := later[len(later)-1]
	switch {
	case step == nil:
	case run.IsUndo(): // the fallback is the newer version
		later = later[:len(later)-1]
	case step.Migrated && len(object.ReplacedPulledImages(store, r.Fallback, failed)) > 0:
		return fmt.Sprintf("a migration has run, and revision %d has an earlier image", r.Fallback.Spec.Number), nil
	}

	for _, rev := range later {
		containers := object.ReplacedPulledImages(store, r.Fallback, rev)
		if len(containers) == 0 {
			continue
		}
		if failure := rev.Status.Failure; failure != nil && failure.Hazard != "" {
			return failure.Hazard, nil
		}
		if !object.MountsOf(store, rev).Writable() {
			continue
		}

		ran, err := r.hasRun(store, rev, containers)
		if err != nil {
			return "", err
		}
		if ran {
			return fmt.Sprintf("the image of revision %d has run on the data, and may have upgraded it", rev.Spec.Number), nil
		}
	}
	return "", nil
}

// releaseStep returns the step of the release that has written the workload's template, or nil.
func (r Rollback) releaseStep(store *state.Store) (*release.Run, *release.Step, error) {
	h, err := object.ReadHistory(store, object.ProjectHistoryKey(r.Workload.GetNamespace()))
	if err != nil {
		return nil, nil, err
	}

	for _, run := range []*release.Run{h.SetAside, h.Run} {
		if step := r.stepIn(run); step != nil {
			return run, step, nil
		}
	}
	return nil, nil, nil
}

// stepIn returns the step of a run that has written the workload's template, or nil. run may be nil.
func (r Rollback) stepIn(run *release.Run) *release.Step {
	if run == nil {
		return nil
	}
	step := run.Step(r.Workload.GetLabels()[release.LabelService])
	if step == nil || step.Workload.Name != r.Workload.GetName() {
		return nil
	}

	template, _ := object.PodTemplateOf(r.Workload)
	beingWritten := run.Active() && step.In(release.StepPreparing)
	if !beingWritten && step.Program != object.ProgramHash(template) {
		return nil // a user has changed it since
	}
	return step
}

// hasRun reports whether one of the containers of a revision has ever started its program.
func (r Rollback) hasRun(store *state.Store, rev *object.Revision, containers []string) (bool, error) {
	failure := rev.Status.Failure
	cannotStart := failure != nil && failure.Reason == object.ReasonStartError
	pinned := rev.Annotations[object.AnnotationImages] != ""
	if pinned && !cannotStart {
		return true, nil
	}
	if rev.Status.Healthy != nil {
		return true, nil
	}

	started := func(s corev1.ContainerStatus) bool {
		return slices.Contains(containers, s.Name) && hasStarted(&s)
	}
	for _, cached := range r.Pods(rev) {
		pod, err := controller.ReadPod(store, cached)
		if err != nil {
			return false, err
		}
		if slices.ContainsFunc(slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses), started) {
			return true, nil
		}
	}
	return false, nil
}

func hasStarted(s *corev1.ContainerStatus) bool {
	exited := func(t *corev1.ContainerStateTerminated) bool {
		return t != nil && t.Reason != object.ReasonStartError
	}
	return s.State.Running != nil || exited(s.State.Terminated) || exited(s.LastTerminationState.Terminated)
}
