package adapt

import (
	"context"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/project/placement"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ChooseNode pins the services that mount host directories to one node. That is the node given with
// --node, in this or an earlier apply. A new project in a single-node cluster does not need the
// flag.
func ChooseNode(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest) (*manifest.Manifest, error) {
	if m.Project.Placement != nil { // the converter has chosen it
		return m, placement.Check(ctx, opt, cluster, m.Project)
	}
	paths := m.Project.NodePaths
	node := opt.Node
	if len(paths) == 0 && node == "" {
		return m, nil
	}
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: "nodes"})
	if err != nil {
		return nil, err
	}
	var nodes []string
	for _, row := range resp.GetTable().GetRows() {
		nodes = append(nodes, strings.TrimPrefix(row.GetKey(), "/"))
	}
	namespace, _, err := resource.Read(ctx, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: cluster.Namespace})
	recorded, _ := output.Field(namespace, "metadata", "annotations", compose.NodeAnnotation).(string)
	switch {
	case node != "" && !slices.Contains(nodes, node):
		return nil, clierr.Usage("available nodes: "+strings.Join(nodes, ", "), "node %s not found", node)
	case len(paths) == 0:
		return nil, clierr.Usage("omit --node; to place a service, set deploy.placement.constraints: [node.hostname == "+node+"]",
			"--node has no effect, because no service mounts a host directory or device")
	case node != "":
	case recorded != "":
		node = recorded
	case len(nodes) > 1:
		notes := slices.Clone(paths)
		extra := []string{"--node", nodes[0]}
		allowed := output.Field(namespace, "metadata", "annotations", "skein.dev/host-path") == "allow"
		if !allowed && !opt.Allow {
			extra = append(extra, "--allow")
		}
		notes[len(notes)-1].Hint = "specify the node that has, or will have, these paths: " + opt.ApplyCommand(extra...)
		return nil, manifest.ValidationError(notes)
	case len(nodes) == 0 || connect.CodeOf(err) != connect.CodeNotFound: // leave an existing project as it is
		return m, nil
	default:
		node = nodes[0]
	}
	return OnNode(m, node)
}

// OnNode returns the manifest of a project with the services that mount host directories pinned to
// node.
func OnNode(m *manifest.Manifest, node string) (*manifest.Manifest, error) {
	m.Project.PinToNode(node)
	return manifest.FromProject(m.Project)
}
