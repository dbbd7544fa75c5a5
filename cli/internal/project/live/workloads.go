package live

import (
	"context"
	"encoding/json"
	"fmt"

	"connectrpc.com/connect/v2"
	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/output"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ScheduledServices returns the CronJobs of the scheduled services in the current namespace that
// match a label selector. The selector may be empty. A user who may not list CronJobs gets none,
// because a project without a schedule needs no such permission.
func ScheduledServices(ctx context.Context, cluster *client.Cluster, selector string) (cronJobs []compose.Object, _ error) {
	list, err := List[map[string]any](ctx, cluster, "cronjobs", selector)
	if connect.CodeOf(err) == connect.CodePermissionDenied {
		return nil, nil
	}

	for _, fields := range list {
		if o := (compose.Object{Fields: fields}); o.IsScheduled() {
			cronJobs = append(cronJobs, o)
		}
	}
	return cronJobs, err
}

// Workload is a project's service as it exists in the cluster before the apply.
type Workload struct {
	Name     string
	Replicas *int32
	Text     string // the object's JSON

	Scheduled bool // it is a CronJob
}

// Workloads returns the Deployments, DaemonSets and scheduled services of a project.
func Workloads(ctx context.Context, cluster *client.Cluster) ([]Workload, error) {
	var all []Workload
	for _, kind := range []string{"deployments", "daemonsets"} {
		resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: kind, Namespace: cluster.Namespace, LabelSelector: Selector(cluster.Namespace), Format: skeinv1.Format_FORMAT_JSON})
		if err != nil {
			return nil, err
		}
		list, err := output.SplitList(resp.GetDocument())
		if err != nil {
			return nil, err
		}
		for _, raw := range list {
			var object appsv1.Deployment // a DaemonSet has no replica count
			if err := json.Unmarshal(raw, &object); err != nil {
				return nil, fmt.Errorf("decode response: %w", err)
			}
			all = append(all, Workload{Name: object.Name, Replicas: object.Spec.Replicas, Text: string(raw)})
		}
	}

	cronJobs, err := ScheduledServices(ctx, cluster, Selector(cluster.Namespace))
	for _, o := range cronJobs {
		text, _ := json.Marshal(o.Fields) // it was just decoded
		all = append(all, Workload{Name: o.Name(), Text: string(text), Scheduled: true})
	}
	return all, err
}
