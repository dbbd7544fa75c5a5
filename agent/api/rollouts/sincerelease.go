package rollouts

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/releases/accepted"
	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// changesSinceRelease returns warnings if the success of a project's last release no longer describes it.
func changesSinceRelease(store *state.Store, project string) (warnings []string, _ error) {
	inProject := object.LabelIndex(release.LabelProject, project)
	hasWorkloads := slices.ContainsFunc(observe.WorkloadKinds, func(kind string) bool { return len(store.List(kind, project, inProject)) > 0 })
	if !hasWorkloads {
		return []string{"project " + project + " is down now"}, nil
	}

	failing, err := failingServices(store, project)
	for _, service := range failing {
		warnings = append(warnings, "service "+service+` is failing now; "skein status" shows the details`)
	}
	return warnings, err
}

// failingServices returns the sorted services that have a symptom, or a Pod that crashes or cannot start.
func failingServices(store *state.Store, project string) (services []string, _ error) {
	h, err := object.ReadHistory(store, object.ProjectHistoryKey(project))
	if err != nil {
		return nil, err
	}
	if serving := accepted.Serving(h); serving != nil {
		for _, symptom := range serving.Symptoms {
			if !symptom.Quiet {
				services = append(services, symptom.Service)
			}
		}
	}

	for _, row := range store.List(object.KindPod, project, object.LabelIndex(release.LabelProject, project)) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}

		name, _ := object.WorkloadOf(pod)
		kind, known := object.KindsByName[name]
		isService := known && kind.Pods.Serve == object.Yes
		if isService && !core.PodFinished(pod) && core.ProblemOf(pod).Severity >= core.Unschedulable {
			services = append(services, pod.Labels[release.LabelService])
		}
	}

	slices.Sort(services)
	return slices.Compact(services), nil
}
