package project

import (
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// chooseNode has the services of a project that mount folders of a node run on that one: the node
// that the user names, or named before. A new project needs no name while there is one node alone.
func chooseNode(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, m *manifest.Manifest) (*manifest.Manifest, error) {
	paths, node := m.Project.NodePaths, c.String("node")
	if len(paths) == 0 && node == "" {
		return m, nil
	}
	answer, err := cluster.Get(c.Context, &skeinv1.GetRequest{Kind: "nodes"})
	if err != nil {
		return nil, err
	}
	var nodes []string
	for _, row := range answer.GetTable().GetRows() {
		nodes = append(nodes, strings.TrimPrefix(row.GetKey(), "/"))
	}
	namespace, _, err := resource.Read(c.Context, cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: cluster.Namespace})
	known, _ := output.Field(namespace, "metadata", "annotations", compose.NodeAnnotation).(string)
	switch {
	case node != "" && !slices.Contains(nodes, node):
		return nil, clierr.Usage("there are "+strings.Join(nodes, ", "), "there is no node %s", node)
	case len(paths) == 0:
		fmt.Fprintln(s.Stderr, "warning: --node has no effect: no service mounts a directory or device of a node\nhint: to place a service, write deploy.placement.constraints: [node.hostname == "+textutil.Sanitize(node)+"]")
	case node != "":
	case known != "":
		node = known
	case len(nodes) > 1:
		notes := slices.Clone(paths)
		further := []string{"--node", nodes[0]}
		if connect.CodeOf(err) == connect.CodeNotFound { // a new namespace allows no folders of nodes
			further = append(further, "--allow")
		}
		notes[len(notes)-1].Hint = "name the node that has them, or is to have them: " + applyAgain(c, further...)
		return nil, ValidationError(notes)
	case len(nodes) == 0 || connect.CodeOf(err) != connect.CodeNotFound: // what is there already goes on as it is
		return m, nil
	default:
		node = nodes[0]
	}
	return OnNode(m, node)
}

// OnNode is the manifest of a project whose folders are on a node.
func OnNode(m *manifest.Manifest, node string) (*manifest.Manifest, error) {
	m.Project.OnNode(node)
	documents, err := m.Project.Documents()
	if err != nil {
		return nil, err
	}
	return joined(m.Project, documents), nil
}
