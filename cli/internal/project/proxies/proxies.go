// Package proxies reads and writes the grants of discovery sockets, from which the user's own proxy
// learns the labels of projects.
package proxies

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/dockerjournal"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/discovery"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Grant lets the namespace proxy mount the discovery socket, and makes that list further namespaces. It
// removes none.
func Grant(ctx context.Context, cluster *client.Cluster, proxy string, listed ...string) error {
	annotations := map[string]string{discovery.AnnotationGrant: discovery.Allow}
	for _, namespace := range listed {
		if namespace != proxy {
			annotations[discovery.ListPrefix+namespace] = discovery.Allow
		}
	}
	return annotate(ctx, cluster, proxy, annotations)
}

// GrantLogs lets the discovery socket of a namespace serve logs.
func GrantLogs(ctx context.Context, cluster *client.Cluster, namespace string) error {
	return annotate(ctx, cluster, namespace, map[string]string{discovery.AnnotationLogs: discovery.Allow})
}

func annotate(ctx context.Context, cluster *client.Cluster, namespace string, annotations map[string]string) error {
	patch, _ := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": annotations}}) // strings always encode
	_, err := cluster.Patch(ctx, &skeinv1.PatchRequest{Object: &skeinv1.ObjectRef{Kind: "namespace", Name: namespace}, MergePatch: patch})
	return err
}

// Consequence describes the effect of Grant.
func Consequence(proxy string, listed []string) string {
	visible := append(slices.Clone(listed), proxy)
	slices.Sort(visible)
	return discovery.Consequence(proxy, slices.Compact(visible))
}

// Namespaces returns the namespaces that have a discovery socket.
func Namespaces(ctx context.Context, cluster *client.Cluster) ([]string, error) {
	found, err := find(ctx, cluster, "")
	return found.Namespaces, err
}

type namespace struct {
	Metadata struct {
		Name        string
		Annotations map[string]string
	}
}

// State returns a project's state for the converter, given the annotations of its namespace.
func State(ctx context.Context, cluster *client.Cluster, project string, annotations map[string]string) compose.Discovery {
	return compose.Discovery{
		Granted: discovery.Granted(annotations),
		Listed:  annotations[discovery.AnnotationListed] != "",
		Preview: annotations[copyOfAnnotation] != "",
		FindProxies: sync.OnceValue(func() compose.Proxies {
			found, err := find(ctx, cluster, project)
			found.Unknown = err != nil // the result only selects a warning
			return found
		}),
	}
}

const copyOfAnnotation = "skein.dev/copy-of"

func find(ctx context.Context, cluster *client.Cluster, project string) (found compose.Proxies, _ error) {
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: "namespaces", Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return found, err
	}
	list, err := output.SplitList(resp.GetDocument())
	if err != nil {
		return found, err
	}

	for _, raw := range list {
		var ns namespace
		if err := json.Unmarshal(raw, &ns); err != nil {
			return found, fmt.Errorf("decode namespace: %w", err)
		}

		visible := discovery.Visible(ns.Metadata.Name, ns.Metadata.Annotations)
		if visible != nil && ns.Metadata.Annotations[copyOfAnnotation] == "" {
			found.Namespaces = append(found.Namespaces, ns.Metadata.Name)
			found.List = found.List || slices.Contains(visible, project)
		}
	}
	found.Namespaces = withoutReturned(ctx, cluster, found.Namespaces)
	return found, nil
}

// withoutReturned omits the projects that have returned to Docker, whose grants remain without an effect.
func withoutReturned(ctx context.Context, cluster *client.Cluster, namespaces []string) []string {
	return slices.DeleteFunc(namespaces, func(namespace string) bool {
		record, _ := dockerjournal.Get(ctx, cluster, namespace) // an error keeps the namespace
		return record != nil && record.Phase == dockerproject.Returned
	})
}

// MayRoute reports whether a workload with the given annotations may be a proxy. The socket of a project
// without one serves a dashboard, on which the listed projects do not depend.
func MayRoute(annotations map[string]string) bool {
	containers, err := discovery.ParseContainers(annotations[discovery.AnnotationContainers])
	return err != nil || slices.ContainsFunc(containers, func(c discovery.Container) bool {
		isWeb := func(p discovery.Port) bool { return p.HostPort == 80 || p.HostPort == 443 }
		onHost := c.NetworkMode == discovery.ModeHost && compose.ImageMayRoute(c.Image)
		return onHost || slices.ContainsFunc(c.Ports, isWeb) || HasProxyImage(c.Image)
	})
}

// HasProxyImage reports whether the name of an image is that of a proxy, or of a socket proxy in front of one.
func HasProxyImage(image string) bool {
	return slices.ContainsFunc([]string{"traefik", "caddy", "socket-proxy"}, func(program string) bool { return strings.Contains(image, program) })
}
