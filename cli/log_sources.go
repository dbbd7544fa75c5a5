package cli

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// logSources is what is known beforehand of those who write the lines of "skein logs",
// so that the first line is labelled as all others are.
type logSources struct {
	pods       bool // more than one Pod
	containers bool // a Pod has more than one, those that prepare it included
}

// label is what stands in front of each line. What is not known is left to what comes.
func (l logSources) label(prefix bool) logLabel {
	switch {
	case l.containers && (l.pods || prefix):
		return labelBoth
	case l.containers:
		return labelContainer
	case l.pods || prefix:
		return labelPod
	}
	return labelWhenSeveral
}

// logSources asks who is meant by a request.
func (t *cluster) logSources(ctx context.Context, request *skeinv1.LogsRequest) logSources {
	refs, selector := request.GetObjects(), request.GetLabelSelector()
	out := logSources{pods: len(refs) > 1}
	for _, ref := range refs {
		object, _, err := t.read(ctx, ref)
		if err != nil {
			return logSources{}
		}
		names := containersOf(object)
		out.containers = out.containers || len(names) > 1
		if len(refs) > 1 {
			continue
		}
		if kindOf(ref.GetKind()).name == "Pod" {
			return out.only(request.GetContainer())
		}
		number, _ := field(object, "spec", "replicas").(json.Number)
		replicas, _ := number.Int64()
		out.pods = replicas > 1
		selector = podSelector(object)
		if kindOf(ref.GetKind()).name == "CronJob" {
			out.pods = request.GetFollow() // later runs have other Pods
			selector = t.runSelector(ctx, request.GetNamespace(), object)
		}
	}
	if selector != "" {
		answer, err := t.Get(ctx, &skeinv1.GetRequest{
			Kind: "pods", Namespace: request.GetNamespace(), LabelSelector: selector, Format: skeinv1.Format_FORMAT_JSON,
		})
		if err != nil {
			return logSources{}
		}
		pods, err := objectsOf(answer.GetDocument())
		if err != nil {
			return logSources{}
		}
		out.pods = out.pods || len(pods) > 1
		for _, raw := range pods {
			var pod map[string]any
			if json.Unmarshal(raw, &pod) == nil {
				out.containers = out.containers || len(containersOf(pod)) > 1
			}
		}
	}
	return out.only(request.GetContainer())
}

// runSelector selects the Pods of the Jobs of a CronJob, which has no selector of its own. It is
// empty if none is known.
func (t *cluster) runSelector(ctx context.Context, namespace string, cronJob map[string]any) string {
	answer, err := t.Get(ctx, &skeinv1.GetRequest{Kind: "jobs", Namespace: namespace, Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return ""
	}
	var names []string
	jobs, _ := objectsOf(answer.GetDocument())
	for _, raw := range jobs {
		var job map[string]any
		if json.Unmarshal(raw, &job) != nil {
			continue
		}
		owners, _ := field(job, "metadata", "ownerReferences").([]any)
		if slices.ContainsFunc(owners, func(owner any) bool { return field(owner, "uid") == field(cronJob, "metadata", "uid") }) {
			name, _ := field(job, "metadata", "name").(string)
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return "batch.kubernetes.io/job-name in (" + strings.Join(names, ",") + ")"
}

// only is what is left where one container was asked for by name.
func (l logSources) only(container string) logSources {
	if container != "" {
		l.containers = false
	}
	return l
}

// podAndContainer takes the second of two names for a container of the first, as kubectl does, unless
// something that runs is called so.
func (t *cluster) podAndContainer(ctx context.Context, names []string, container string) (pods []string, in string) {
	if len(names) != 2 || container != "" || strings.Contains(names[1], "/") || t.has(ctx, t.podRef(ctx, t.namespace, names[1])) {
		return names, container
	}
	object, _, err := t.read(ctx, t.podRef(ctx, t.namespace, names[0]))
	if err != nil || !slices.Contains(containersOf(object), names[1]) {
		return names, container
	}
	return names[:1], names[1]
}

// containersOf names the containers of a Pod, or of a template, in the order in which
// they begin.
func containersOf(object map[string]any) []string {
	spec := field(object, "spec", "template", "spec")
	if spec == nil {
		spec = field(object, "spec")
	}
	var names []string
	for _, list := range []string{"initContainers", "containers"} {
		containers, _ := field(spec, list).([]any)
		for _, container := range containers {
			name, _ := field(container, "name").(string)
			names = append(names, name)
		}
	}
	return names
}
