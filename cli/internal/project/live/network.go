package live

import (
	"context"
	"encoding/json"
	"fmt"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/internal/project/composenet"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Network returns the ProjectNetwork of a namespace, and all DockerNetworks. The cluster must support them.
func Network(ctx context.Context, cluster *client.Cluster, namespace string) (*compose.StoredNetwork, error) {
	resp, err := cluster.GetProjectNetwork(client.Idempotent(ctx), &skeinv1.GetProjectNetworkRequest{Namespace: namespace})
	if err != nil {
		return nil, err
	}

	out := &compose.StoredNetwork{}
	if len(resp.GetSpec()) > 0 {
		if err := json.Unmarshal(resp.GetSpec(), &out.Spec); err != nil {
			return nil, fmt.Errorf("decode the network of project %s: %w", namespace, err)
		}
	}
	for _, text := range resp.GetDockerNetworks() {
		var d composenet.Docker
		if err := json.Unmarshal(text, &d); err != nil {
			return nil, fmt.Errorf("decode a network from Docker: %w", err)
		}
		out.Docker = append(out.Docker, d)
	}
	return out, nil
}

// storedNetwork returns all that a conversion needs of a project's network.
func storedNetwork(ctx context.Context, opt *options.Options, cluster *client.Cluster, namespace string) (*compose.StoredNetwork, error) {
	out, err := Network(ctx, cluster, namespace)
	if err != nil {
		return nil, err
	}

	if source := compose.Namespace(opt.Preview.Source); source != "" {
		if found, err := Network(ctx, cluster, source); err == nil { // the check of the preview reports errors
			out.Source = source
			out.SourceNetworks = found.Spec.Networks
			out.SourceInherited = found.Spec.Inherited
		}
	}
	if !out.Spec.Isolated {
		out.HasWorkloads, err = hasWorkloads(ctx, cluster, namespace)
	}
	return out, err
}

func hasWorkloads(ctx context.Context, cluster *client.Cluster, namespace string) (bool, error) {
	for _, kind := range []string{"deployments", "daemonsets", "cronjobs"} {
		resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: kind, Namespace: namespace, LabelSelector: Selector(namespace)})
		if err != nil && connect.CodeOf(err) != connect.CodePermissionDenied { // see ScheduledServices
			return false, err
		}
		if len(resp.GetTable().GetRows()) > 0 {
			return true, nil
		}
	}
	return false, nil
}
