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

// Sources describes the log sources that are known in advance, so that the first line is labeled
// like all later ones.
type Sources struct {
	pods       bool // more than one Pod
	containers bool // a Pod has more than one container, including init containers
}

// Label returns how log lines are to be prefixed. If only one source is known in advance, it
// returns LabelWhenSeveral, so that lines get a prefix only after a second source appears.
func (s Sources) Label(prefix bool) LogLabel {
	switch {
	case s.containers && (s.pods || prefix):
		return labelBoth
	case s.containers:
		return labelContainer
	case s.pods || prefix:
		return labelPod
	}
	return LabelWhenSeveral
}

// FindSources looks up the Pods and containers that request selects.
func FindSources(ctx context.Context, cluster *client.Cluster, request *skeinv1.LogsRequest) Sources {
	refs := request.GetObjects()
	selector := request.GetLabelSelector()
	out := Sources{pods: len(refs) > 1 || request.GetHistory() && selector != ""}
	for _, ref := range refs {
		if ref.GetKind() != "" && !resource.IsBuiltin(ref.GetKind()) { // a custom object does not describe its Pods
			return Sources{pods: true, containers: true}.forContainer(request.GetContainer())
		}
		object, _, err := resource.Read(ctx, cluster, ref)
		if err != nil { // a deleted workload may have had several Pods
			return Sources{pods: request.GetHistory() && (len(refs) > 1 || resource.LookupKind(ref.GetKind()).Name != "Pod")}
		}
		names := resource.ObjectContainers(object)
		out.containers = out.containers || len(names) > 1
		if len(refs) > 1 {
			continue
		}
		if resource.LookupKind(ref.GetKind()).Name == "Pod" {
			return out.forContainer(request.GetContainer())
		}
		number, _ := output.Field(object, "spec", "replicas").(json.Number)
		replicas, _ := number.Int64()
		out.pods = replicas > 1 || request.GetHistory()
		selector = resource.PodSelector(object)
		if resource.LookupKind(ref.GetKind()).Name == "CronJob" {
			out.pods = request.GetFollow() || request.GetHistory() // other runs have other Pods
			selector = runSelector(ctx, cluster, request.GetNamespace(), object)
		}
	}
	if selector != "" {
		resp, err := cluster.Get(ctx, &skeinv1.GetRequest{
			Kind: "pods", Namespace: request.GetNamespace(), LabelSelector: selector, Format: skeinv1.Format_FORMAT_JSON,
		})
		if err != nil {
			return Sources{}
		}
		pods, err := output.SplitList(resp.GetDocument())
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
	return out.forContainer(request.GetContainer())
}

// runSelector returns a selector for the Pods of a CronJob's Jobs, because a CronJob has no
// selector of its own. It returns "" if there are no Jobs.
func runSelector(ctx context.Context, cluster *client.Cluster, namespace string, cronJob map[string]any) string {
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: "jobs", Namespace: namespace, Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return ""
	}
	var names []string
	jobs, _ := output.SplitList(resp.GetDocument())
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

// forContainer returns the sources that remain if the request names a container. An empty name
// selects all containers.
func (s Sources) forContainer(container string) Sources {
	if container != "" {
		s.containers = false
	}
	return s
}

// PodAndContainer interprets two names as a Pod and one of its containers, as kubectl does. If a
// Pod or workload has the second name, both names are treated as Pods instead.
func PodAndContainer(ctx context.Context, cluster *client.Cluster, names []string, container string) (pods []string, containerName string) {
	if len(names) != 2 || container != "" || strings.Contains(names[1], "/") || resource.Exists(ctx, cluster, resource.PodRef(ctx, cluster, cluster.Namespace, names[1])) {
		return names, container
	}
	object, _, err := resource.Read(ctx, cluster, resource.PodRef(ctx, cluster, cluster.Namespace, names[0]))
	if err != nil || !slices.Contains(resource.ObjectContainers(object), names[1]) {
		return names, container
	}
	return names[:1], names[1]
}
