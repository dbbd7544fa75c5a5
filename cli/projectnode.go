package cli

import (
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// chooseNode has the services of a project that mount folders of a node run on that one: the node
// that the user names, or named before. A new project needs no name while there is one node alone.
func (s *session) chooseNode(c *cli.Context, cluster *cluster, m *manifest) (*manifest, error) {
	paths, node := m.project.NodePaths, c.String("node")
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
	namespace, _, err := cluster.read(c.Context, &skeinv1.ObjectRef{Kind: "namespace", Name: cluster.namespace})
	known, _ := field(namespace, "metadata", "annotations", compose.NodeAnnotation).(string)
	switch {
	case node != "" && !slices.Contains(nodes, node):
		return nil, usageError("there are "+strings.Join(nodes, ", "), "there is no node %s", node)
	case len(paths) == 0:
		fmt.Fprintln(s.stderr, "warning: --node has no effect: no service mounts a directory or device of a node\nhint: to place a service, write deploy.placement.constraints: [node.hostname == "+clean(node)+"]")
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
		return nil, refusals(notes)
	case len(nodes) == 0 || connect.CodeOf(err) != connect.CodeNotFound: // what is there already goes on as it is
		return m, nil
	default:
		node = nodes[0]
	}
	return m.onNode(node)
}

// onNode is the manifest of a project whose folders are on a node.
func (m *manifest) onNode(node string) (*manifest, error) {
	m.project.OnNode(node)
	documents, err := m.project.Documents()
	if err != nil {
		return nil, err
	}
	return joined(m.project, documents), nil
}
