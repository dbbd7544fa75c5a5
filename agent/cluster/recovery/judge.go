package recovery

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/volumename"
)

// clockMargin is how far a node's clock may be behind that of the leader which wrote the state. It matters
// only for a change that was no release, because releases are compared by their numbers.
const clockMargin = time.Minute

// A ProjectState is what the cluster state has about a Compose project.
type ProjectState struct {
	History   *release.History
	Workloads []object.Object
	Pods      []*corev1.Pod // that have neither finished nor been deleted

	// templates has the template that each of Workloads runs, which differs from its own after a rollback.
	templates []object.PodTemplate
}

// ReadProject returns the state of the project in a namespace, which may be empty.
func ReadProject(store *state.Store, namespace string) (*ProjectState, error) {
	h, err := object.ReadHistory(store, object.ProjectHistoryKey(namespace))
	if err != nil {
		return nil, err
	}
	project := &ProjectState{History: h}

	workloads, err := object.Workloads(store, namespace)
	if err != nil {
		return nil, err
	}
	for _, w := range workloads {
		template, err := runningTemplate(store, w)
		if err != nil {
			return nil, err
		}
		if release.InProject(namespace, template.Meta.Labels) {
			project.Workloads = append(project.Workloads, w)
			project.templates = append(project.templates, template)
		}
	}

	for _, row := range store.List(object.KindPod, namespace, object.LabelIndex(release.LabelProject, namespace)) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		if isUnfinished(pod) {
			project.Pods = append(project.Pods, pod)
		}
	}
	return project, nil
}

func runningTemplate(store *state.Store, workload object.Object) (_ object.PodTemplate, err error) {
	if target := kind.JSONAnnotation[object.RollbackTarget](workload, object.AnnotationRollbackTarget); target != nil {
		key := state.Key{Kind: object.KindRevision, Namespace: workload.GetNamespace(), Name: target.Revision}
		if row, exists := store.Get(key); exists {
			workload, err = object.DecodeAny(row)
		}
	}
	if err != nil {
		return object.PodTemplate{}, err
	}

	template, _ := object.PodTemplateOf(workload)
	return template, nil
}

// HasData reports whether a workload of the project writes to a claim or to a host path.
func (p *ProjectState) HasData() bool { return object.MountsOf(nil, p.Workloads...).Writable() }

// KnownRelease returns the number of the project's newest release, or 0.
func (p *ProjectState) KnownRelease() int64 {
	if head := p.History.Head(); head != nil {
		return head.Number
	}
	return 0
}

// HeldServices returns the sorted services that the project's Hold keeps from creating Pods.
func (p *ProjectState) HeldServices() (services []string) {
	for i, w := range p.Workloads {
		service := p.templates[i].Meta.Labels[release.LabelService]
		if p.History.Hold.Keeps(service) && !hasEnded(w) {
			services = append(services, service)
		}
	}
	slices.Sort(services)
	return slices.Compact(services)
}

// IsCurrent reports whether a Pod has the images of its service's workload.
func (p *ProjectState) IsCurrent(pod *corev1.Pod) bool {
	return !slices.ContainsFunc(containersOf(&pod.Spec), func(c corev1.Container) bool {
		return !p.wouldRun(pod.Labels[release.LabelService], c.Image, object.PinnedImage(pod, c.Name))
	})
}

func containersOf(spec *corev1.PodSpec) []corev1.Container {
	return slices.Concat(spec.InitContainers, spec.Containers)
}

// wouldRun reports whether a workload of a service has an image, with that digest or with none.
func (p *ProjectState) wouldRun(service, image, digest string) bool {
	return slices.ContainsFunc(p.templates, func(t object.PodTemplate) bool {
		hasImage := slices.ContainsFunc(containersOf(t.Spec), func(c corev1.Container) bool { return c.Image == image })
		pinned := cmp.Or(object.DigestsByReference(t.Meta.Annotations)[image], digest)
		return t.Meta.Labels[release.LabelService] == service && hasImage && pinned == digest
	})
}

// hasOtherPod reports whether the state has a Pod that would replace a run with another digest.
func (p *ProjectState) hasOtherPod(run volumename.Run) bool {
	return slices.ContainsFunc(p.Pods, func(pod *corev1.Pod) bool {
		pinned := cmp.Or(object.PinnedImage(pod, run.Service), run.Digest)
		return pod.Labels[release.LabelService] == run.Workload && pinned != run.Digest
	})
}

// A Verdict is the result of comparing a project with the records of what last ran.
type Verdict struct {
	// Reason is why the project may be older than its data, or empty if the records do not show that.
	Reason  string
	Digests map[string]string // by familiar reference
	Release int64             // the highest number in the records or in the state
}

// Judge compares the project with the merged records of some nodes. stateAt is the time of the state.
func (p *ProjectState) Judge(runs volumename.Runs, stateAt time.Time) Verdict {
	known := p.KnownRelease()
	v := Verdict{Release: max(runs.Release(), known), Digests: map[string]string{}}
	if v.Release > known {
		v.Reason = fmt.Sprintf("release %d has run, which the recovered state does not have", v.Release)
	}

	var relevant volumename.Runs
	for _, run := range runs {
		isPlanned := p.wouldRun(run.Workload, run.Image, run.Digest)
		isLater := run.Release > known || isAfter(run, stateAt)
		if !isPlanned && !isLater {
			continue // the state has a newer version that has not run yet, or no longer has the service
		}

		relevant = append(relevant, run)
		if v.Reason == "" && (!isPlanned || p.hasOtherPod(run)) {
			v.Reason = fmt.Sprintf("service %s last ran %s (%.19s), and the recovered state would run another image", run.Workload, run.Image, run.Digest)
		}
	}

	for reference, digest := range relevant.Digests() {
		v.Digests[podspec.FamiliarImage(reference)] = digest
	}
	return v
}

// AddTo records in a hold what has last run.
func (v Verdict) AddTo(hold *release.Hold) {
	digests := maps.Clone(v.Digests)
	for reference, digest := range hold.Digests {
		digests[reference] = cmp.Or(digests[reference], digest)
	}
	hold.Digests = digests
	hold.Release = max(hold.Release, v.Release)
}

// RanAfter reports whether an image may have been started for the first time after a state was written.
func RanAfter(runs volumename.Runs, stateAt time.Time) bool {
	return slices.ContainsFunc(runs, func(run volumename.Run) bool { return isAfter(run, stateAt) })
}

func isAfter(run volumename.Run, stateAt time.Time) bool {
	return run.At.After(stateAt.Add(-clockMargin))
}
