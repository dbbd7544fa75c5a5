package recovery

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// holdProjects gives every project a Hold, and reports the projects that only the node's records have.
func (p *preparation) holdProjects() error {
	if err := p.suspectUndoneDeployments(); err != nil {
		return err
	}

	names := slices.Collect(maps.Keys(p.Runs))
	for _, row := range p.Store.List(object.KindNamespace, "", "") {
		names = append(names, row.Key.Name)
	}
	slices.Sort(names)

	for _, name := range slices.Compact(names) {
		if err := p.holdProject(name); err != nil {
			return err
		}
	}
	return nil
}

// suspectUndoneDeployments finds the undos of single Deployments. The leader ends them without a revert.
func (p *preparation) suspectUndoneDeployments() error {
	for _, row := range p.Store.List(release.KindHistory, "", release.IndexUndo) {
		h, err := object.Decode[release.History](row)
		if err != nil {
			return err
		}
		if !h.IsProject() {
			p.report.Ended = append(p.report.Ended, "the undo of "+h.Subject())
			p.suspect(h.Namespace, "an undo of "+h.Subject()+" was in progress")
		}
	}
	return nil
}

func (p *preparation) holdProject(namespace string) error {
	project, err := ReadProject(p.Store, namespace)
	if err != nil {
		return err
	}
	h := project.History

	if h.UID == "" && len(project.Workloads) == 0 {
		if RanAfter(p.Runs[namespace], p.StateAt) {
			p.report.Projects = append(p.report.Projects, Project{Name: namespace, Missing: true})
		}
		return nil
	}

	wasClosed := h.Trial.Stage() != ""
	p.endOperations(h)
	if err := p.remove(object.ClosureKey(namespace)); err != nil {
		return err
	}
	if err := p.forgetUpdate(namespace); err != nil {
		return err
	}

	docker, err := object.DockerProjectOf(p.Store, namespace)
	if err != nil {
		return err
	}
	if docker == nil || docker.Phase != dockerproject.Returned {
		h.Hold = p.newHold(project)
		if len(project.Workloads) > 0 || h.Hold.Reason != "" {
			p.report.Projects = append(p.report.Projects, Project{Name: namespace, Reason: h.Hold.Reason})
		}
	}

	op, err := object.PutHistory(h, p.Now)
	if err != nil {
		return err
	}
	if err := p.apply(op); err != nil {
		return err
	}
	if h.Hold == nil {
		return nil
	}
	return p.holdPods(project.Pods, h.Hold, wasClosed)
}

func (p *preparation) newHold(project *ProjectState) *release.Hold {
	namespace := project.History.Namespace
	hold := &release.Hold{State: release.HoldChecking, Since: p.stamp(), StateAt: p.StateAt.UTC(), Nodes: p.report.Nodes}

	// An earlier recovery may have left the project in doubt about a longer time.
	if earlier := project.History.Hold; earlier != nil {
		hold.Digests = earlier.Digests
		hold.Release = earlier.Release
		if !earlier.StateAt.IsZero() {
			hold.StateAt = earlier.StateAt
			hold.Nodes = slices.Compact(slices.Sorted(slices.Values(slices.Concat(hold.Nodes, earlier.Nodes))))
		}
		if earlier.Is(release.HoldStopped) {
			p.suspect(namespace, earlier.Reason)
		}
	}

	verdict := project.Judge(p.Runs[namespace], hold.StateAt)
	verdict.AddTo(hold)
	hold.Reason = cmp.Or(verdict.Reason, p.suspects[namespace])
	if hold.Reason != "" {
		hold.State = release.HoldStopped
	}
	return hold
}

// endOperations ends the trial, the undo and the release of a project. None of them reverts or writes anything
// afterwards.
func (p *preparation) endOperations(h *release.History) {
	var operation string
	switch {
	case h.Trial.Active():
		operation = "a trial"
	case h.Undo != nil:
		operation = "an undo"
	case h.Run.Active():
		operation = "a release"
	default:
		return
	}
	p.report.Ended = append(p.report.Ended, operation+" of "+h.Subject())

	if h.Trial.In(release.TrialPreparing) { // it had changed nothing, so the nodes' records decide
		h.Releases = h.Releases[:len(h.Releases)-1]
	} else {
		p.suspect(h.Namespace, operation+" was in progress")
	}

	if h.Trial.Active() {
		h.Trial = nil
	}
	h.Undo = nil
	h.Run = nil
	h.SetAside = nil

	if pending := cmp.Or(h.Pending(), h.PendingDirectories()); pending != nil {
		pending.Data = nil // the snapshot would have later data
	}
	if head := h.Head(); head != nil && slices.Contains([]release.Outcome{release.InProgress, release.RollingOut}, head.Outcome) {
		head.Outcome = release.Interrupted
		head.Ended = p.stamp()
	}
}

// forgetUpdate drops the automatic update that the next leader would submit again.
func (p *preparation) forgetUpdate(namespace string) error {
	row, exists := p.Store.Get(object.UpdatesKey(namespace))
	if !exists {
		return nil
	}
	updates, err := object.Decode[release.Updates](row)
	if err != nil || updates.Current == nil {
		return err
	}

	updates.Current = nil
	return p.put(updates)
}

// holdPods keeps the nodes from starting Pods that they have deleted since. The Pods of a closed project must
// end together with its Closure.
func (p *preparation) holdPods(pods []*corev1.Pod, hold *release.Hold, wasClosed bool) error {
	for _, pod := range pods {
		if wasClosed {
			if err := p.remove(object.KeyOf(pod)); err != nil {
				return err
			}
			continue
		}

		metav1.SetMetaDataAnnotation(&pod.ObjectMeta, release.AnnotationHeld, "true")
		if hold.Is(release.HoldStopped) && pod.Spec.NodeName != "" { // its node may still have its containers
			p.terminate(pod)
		}
		if err := p.put(pod); err != nil {
			return err
		}
	}
	return nil
}

// terminate marks a Pod for a graceful deletion.
func (p *preparation) terminate(pod *corev1.Pod) {
	grace := cmp.Or(pod.Spec.TerminationGracePeriodSeconds, new(int64(corev1.DefaultTerminationGracePeriodSeconds)))
	pod.DeletionGracePeriodSeconds = grace
	pod.DeletionTimestamp = new(metav1.NewTime(p.stamp().Add(time.Duration(*grace) * time.Second)))
}

// listUnchecked finds the workloads with data of which the nodes keep no record.
func (p *preparation) listUnchecked() error {
	workloads, err := object.Workloads(p.Store, "")
	for _, w := range workloads {
		inProject := release.InProject(w.GetNamespace(), w.GetLabels())
		if !inProject && metav1.GetControllerOfNoCopy(w) == nil && !hasEnded(w) && object.MountsOf(nil, w).Writable() {
			name := strings.ToLower(object.KindOf(w).Name) + " " + w.GetNamespace() + "/" + w.GetName()
			p.report.Unchecked = append(p.report.Unchecked, name)
		}
	}
	return err
}

func hasEnded(workload object.Object) bool {
	ended := object.KindOf(workload).Ended
	return ended != nil && ended(workload)
}

func isUnfinished(pod *corev1.Pod) bool {
	return !core.PodFinished(pod) && pod.DeletionTimestamp == nil
}
