package logstream

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Sources is what is known beforehand of those who write the lines of "skein logs",
// so that the first line is labelled as all others are.
type Sources struct {
	pods       bool // more than one Pod
	containers bool // a Pod has more than one, those that prepare it included
}

// Label is what stands in front of each line. What is not known is left to what comes.
func (l Sources) Label(prefix bool) LogLabel {
	switch {
	case l.containers && (l.pods || prefix):
		return labelBoth
	case l.containers:
		return labelContainer
	case l.pods || prefix:
		return labelPod
	}
	return LabelWhenSeveral
}

// FindSources asks who is meant by a request.
func FindSources(ctx context.Context, t *client.Cluster, request *skeinv1.LogsRequest) Sources {
	refs, selector := request.GetObjects(), request.GetLabelSelector()
	out := Sources{pods: len(refs) > 1}
	for _, ref := range refs {
		object, _, err := resource.Read(ctx, t, ref)
		if err != nil {
			return Sources{}
		}
		names := resource.ObjectContainers(object)
		out.containers = out.containers || len(names) > 1
		if len(refs) > 1 {
			continue
		}
		if resource.LookupKind(ref.GetKind()).Name == "Pod" {
			return out.only(request.GetContainer())
		}
		number, _ := output.Field(object, "spec", "replicas").(json.Number)
		replicas, _ := number.Int64()
		out.pods = replicas > 1
		selector = resource.PodSelector(object)
		if resource.LookupKind(ref.GetKind()).Name == "CronJob" {
			out.pods = request.GetFollow() // later runs have other Pods
			selector = runSelector(ctx, t, request.GetNamespace(), object)
		}
	}
	if selector != "" {
		answer, err := t.Get(ctx, &skeinv1.GetRequest{
			Kind: "pods", Namespace: request.GetNamespace(), LabelSelector: selector, Format: skeinv1.Format_FORMAT_JSON,
		})
		if err != nil {
			return Sources{}
		}
		pods, err := output.SplitList(answer.GetDocument())
		if err != nil {
			return Sources{}
		}
		out.pods = out.pods || len(pods) > 1
		for _, raw := range pods {
			var pod map[string]any
			if json.Unmarshal(raw, &pod) == nil {
				out.containers = out.containers || len(resource.ObjectContainers(pod)) > 1
			}
		}
	}
	return out.only(request.GetContainer())
}

// runSelector selects the Pods of the Jobs of a CronJob, which has no selector of its own. It is
// empty if none is known.
func runSelector(ctx context.Context, t *client.Cluster, namespace string, cronJob map[string]any) string {
	answer, err := t.Get(ctx, &skeinv1.GetRequest{Kind: "jobs", Namespace: namespace, Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return ""
	}
	var names []string
	jobs, _ := output.SplitList(answer.GetDocument())
	for _, raw := range jobs {
		var job map[string]any
		if json.Unmarshal(raw, &job) != nil {
			continue
		}
		owners, _ := output.Field(job, "metadata", "ownerReferences").([]any)
		if slices.ContainsFunc(owners, func(owner any) bool { return output.Field(owner, "uid") == output.Field(cronJob, "metadata", "uid") }) {
			name, _ := output.Field(job, "metadata", "name").(string)
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return "batch.kubernetes.io/job-name in (" + strings.Join(names, ",") + ")"
}

// only is what is left where one container was asked for by name.
func (l Sources) only(container string) Sources {
	if container != "" {
		l.containers = false
	}
	return l
}

// PodAndContainer takes the second of two names for a container of the first, as kubectl does, unless
// something that runs is called so.
func PodAndContainer(ctx context.Context, t *client.Cluster, names []string, container string) (pods []string, in string) {
	if len(names) != 2 || container != "" || strings.Contains(names[1], "/") || resource.Exists(ctx, t, resource.PodRef(ctx, t, t.Namespace, names[1])) {
		return names, container
	}
	object, _, err := resource.Read(ctx, t, resource.PodRef(ctx, t, t.Namespace, names[0]))
	if err != nil || !slices.Contains(resource.ObjectContainers(object), names[1]) {
		return names, container
	}
	return names[:1], names[1]
}
