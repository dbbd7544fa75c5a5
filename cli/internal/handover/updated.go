package handover

import (
	"context"
	"slices"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/imagename"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (r *remote) UpdatedService(ctx context.Context, p *dockerproject.Project) (string, error) {
	cluster := In(r.cluster, p.Namespace)
	for _, kind := range []string{"deployments", "daemonsets", "jobs"} {
		workloads, err := live.List[live.Templated](ctx, cluster, kind, live.Selector(p.Namespace))
		if err != nil {
			return "", err
		}

		for _, w := range workloads {
			service, err := updatedIn(ctx, cluster, p, w.Spec.Template)
			if service != "" || err != nil {
				return service, err
			}
		}
	}
	return "", nil
}

// updatedIn is UpdatedService for one template. It skips the services that have no container in Docker.
func updatedIn(ctx context.Context, cluster *client.Cluster, p *dockerproject.Project, template corev1.PodTemplateSpec) (string, error) {
	digests := compose.PinnedDigests(template.Annotations)
	for _, c := range slices.Concat(template.Spec.Containers, template.Spec.InitContainers) {
		i := slices.IndexFunc(p.Containers, func(entry dockerproject.Container) bool { return compose.Namespace(entry.Service) == c.Name })
		if i < 0 {
			continue
		}

		imported, err := isImported(ctx, cluster, p, c.Image, digests[c.Image])
		if err != nil {
			return "", err
		}
		if !imported {
			return p.Containers[i].Service, nil
		}
	}
	return "", nil
}

// isImported reports whether the move has taken a digest from one of the project's containers. That may
// belong to another service, because all services of a reference get the same image.
func isImported(ctx context.Context, cluster *client.Cluster, p *dockerproject.Project, reference, digest string) (bool, error) {
	for _, entry := range p.Containers {
		image, err := inspectImported(ctx, cluster, p.Namespace, reference, entry.Image)
		if connect.CodeOf(err) == connect.CodeNotFound {
			continue
		}
		if err != nil {
			return false, err
		}
		if image.GetDigest() == digest {
			return true, nil
		}
	}
	return false, nil
}

// inspectImported describes the image that ImportImages has stored for Docker's ID.
func inspectImported(ctx context.Context, cluster *client.Cluster, namespace, reference, id string) (*skeinv1.InspectImageResponse, error) {
	return cluster.InspectImage(ctx, &skeinv1.InspectImageRequest{
		Reference: imagename.FromDocker(namespace, reference, id), Namespace: namespace,
		PullPolicy: skeinv1.PullPolicy_PULL_POLICY_NEVER, DryRun: true,
	})
}
