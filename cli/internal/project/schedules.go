package project

import (
	"context"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ScheduledServices returns the CronJobs of the scheduled services in the current namespace that
// match a label selector. The selector may be empty. A user who may not list CronJobs gets none,
// because a project without a schedule needs no such permission.
func ScheduledServices(ctx context.Context, cluster *client.Cluster, selector string) (cronJobs []compose.Object, _ error) {
	list, err := listAs[map[string]any](ctx, cluster, "cronjobs", selector)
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

// unscheduled returns the deletions of the CronJobs whose services have lost their schedule and are
// in an inactive profile. No selector prunes them, because apply leaves such services alone.
func unscheduled(project *compose.Manifest, existing []workload) (pruned []*skeinv1.Applied) {
	for _, w := range existing {
		if w.scheduled && project.Defines(w.name) && !project.HasActive(w.name) {
			pruned = append(pruned, &skeinv1.Applied{
				Object: &skeinv1.ObjectRef{Kind: "cronjob", Namespace: project.Project, Name: w.name},
				Action: "pruned", Diff: "--- cronjob/" + w.name + "\n+++ /dev/null\n",
			})
		}
	}
	return pruned
}
