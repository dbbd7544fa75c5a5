package lifecycle

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Kinds lists the kinds that make up a project, excluding its claims.
var Kinds = []string{"deployments", "daemonsets", "jobs", "ingresses", "services", "networkpolicies", "configmaps", "secrets"}

// Objects returns the objects of the project in the current namespace, excluding its claims.
func Objects(ctx context.Context, cluster *client.Cluster) ([]*skeinv1.ObjectRef, error) {
	proj := cluster.Namespace
	cronJobs, err := live.ScheduledServices(ctx, cluster, live.Selector(proj))
	if err != nil {
		return nil, err
	}
	var found []*skeinv1.ObjectRef
	for _, o := range cronJobs {
		found = append(found, &skeinv1.ObjectRef{Kind: "cronjobs", Namespace: proj, Name: o.Name()})
	}
	for _, kind := range Kinds {
		resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: kind, Namespace: proj, LabelSelector: live.Selector(proj)})
		if err != nil {
			return nil, err
		}
		for _, row := range resp.GetTable().GetRows() {
			_, name, _ := strings.Cut(row.GetKey(), "/")
			found = append(found, &skeinv1.ObjectRef{Kind: kind, Namespace: proj, Name: name})
		}
	}
	return found, nil
}

// DeleteAll deletes objects at once, prints them and waits for their deletion.
func DeleteAll(ctx context.Context, opt *options.Options, cluster *client.Cluster, refs []*skeinv1.ObjectRef) error {
	wait, err := opt.NewWaiter(cluster)
	if err != nil {
		return err
	}
	resp, err := cluster.Delete(client.Idempotent(ctx), &skeinv1.DeleteRequest{Objects: refs, Namespace: cluster.Namespace, GraceSeconds: opt.GraceSeconds, IgnoreNotFound: true, KeepGoing: true})
	if err != nil {
		return err
	}
	for _, object := range resp.GetDeleted() {
		fmt.Fprintf(opt.Session.Text(), "%s deleted\n", textutil.Sanitize(resource.FormatRef(object.GetObject())))
	}
	opt.Session.Warn(resp.GetWarnings())
	return clierr.Join(append(manifest.DeleteError(resp, nil), wait.All(ctx, resp.GetDeleted(), true)))
}

// DeleteInOrder deletes the objects of a project. Each Compose service is stopped before the
// services that it depends on. Services, NetworkPolicies, ConfigMaps and Secrets are deleted last,
// because a terminating Pod may still use them.
func DeleteInOrder(ctx context.Context, opt *options.Options, cluster *client.Cluster, refs []*skeinv1.ObjectRef) error {
	graph, err := Dependencies(ctx, cluster)
	if err != nil {
		return err
	}
	var workloads, others []*skeinv1.ObjectRef
	for _, ref := range refs {
		if graph.apps[graphKey(ref)] != "" {
			workloads = append(workloads, ref)
		} else {
			others = append(others, ref)
		}
	}
	layers := graph.Layers(workloads)
	slices.Reverse(layers)
	kills := WatchKills(ctx, cluster)
	var failures []error
	for _, layer := range append(layers, others) {
		if len(layer) > 0 && ctx.Err() == nil {
			failures = append(failures, DeleteAll(ctx, opt, cluster, layer))
		}
	}

	kills.Warn(ctx, opt.Session)
	return clierr.Join(append(failures, ctx.Err()))
}

// StopRelease ends the release that the cluster is running for a project, so that it creates nothing
// while the project is deleted.
func StopRelease(ctx context.Context, cluster *client.Cluster) error {
	_, err := cluster.CancelRelease(client.Idempotent(ctx), &skeinv1.CancelReleaseRequest{Namespace: cluster.Namespace})
	if connect.CodeOf(err) == connect.CodePermissionDenied {
		return nil // a release also ends when it finds a service deleted
	}
	return err
}

// AwaitUsers waits, even with --no-wait, until the Pods of deleted workloads have released the
// claims.
func AwaitUsers(ctx context.Context, opt *options.Options, cluster *client.Cluster, claims []string) error {
	pods, err := live.Pods(ctx, cluster)
	if err != nil {
		return err
	}
	var users []*skeinv1.Applied
	for _, pod := range pods {
		if len(pod.OwnerReferences) > 0 && slices.ContainsFunc(live.Mounts(&pod.Spec), func(m live.Mount) bool { return slices.Contains(claims, m.Claim) }) {
			users = append(users, &skeinv1.Applied{Object: live.PodRef(&pod), Uid: string(pod.UID), Awaitable: true})
		}
	}
	wait, err := opt.NewWaiter(cluster)
	if err != nil {
		return err
	}
	wait.Disabled = false
	return wait.All(ctx, users, true)
}
