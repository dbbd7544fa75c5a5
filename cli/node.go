package cli

import (
	"fmt"

	"github.com/urfave/cli/v2"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (s *session) nodeCommand() *cli.Command {
	return &cli.Command{
		Name:     "node",
		Category: groupMachines,
		Usage:    "manage nodes",
		Subcommands: []*cli.Command{
			{
				Name: "ls", Aliases: []string{"list"},
				Usage: "list nodes",
				UsageText: `skein node ls -o wide
skein node ls -l topology.kubernetes.io/zone=a`,
				Flags: append(outputFlags(), selectorFlag(), &cli.BoolFlag{Name: "watch", Aliases: []string{"w"}, Usage: "and then every change, until Ctrl-C"}),
				Action: func(c *cli.Context) error {
					return s.listKind(c, "nodes")
				},
			},
			s.cordonCommand("skein node"), s.uncordonCommand("skein node"), s.drainCommand("skein node"),
			{
				Name: "rm", Aliases: []string{"remove"}, ArgsUsage: "NODE", Usage: "remove a node from the cluster for good",
				UsageText: `skein node drain n3 && skein node rm n3
skein node rm n3 --force              with what runs on it
skein node rm n3 --volumes            with the data of its volumes`,
				Flags: []cli.Flag{
					&cli.BoolFlag{Name: "force", Usage: "although it still has Pods, or the only copy of a pushed image"},
					&cli.BoolFlag{Name: "volumes", Usage: "although it has the only copy of volumes: their data is lost"},
				},
				Action: s.removeNode,
			},
		},
	}
}

// listKind is "get KIND" under another name.
func (s *session) listKind(c *cli.Context, kind string) error {
	if c.Args().Present() {
		return tooMany(c, c.Args().First())
	}
	cluster, err := s.connect(c)
	if err != nil {
		return err
	}
	ref := &skeinv1.ObjectRef{Kind: kind, Namespace: cluster.namespace}
	return s.list(c, cluster, []*skeinv1.GetRequest{getRequest(c, ref)})
}

func oneNode(c *cli.Context) (string, error) {
	switch c.NArg() {
	case 0:
		return "", missing(c, "a node")
	case 1:
		return c.Args().First(), nil
	default:
		return "", tooMany(c, c.Args().Get(1))
	}
}

func (s *session) removeNode(c *cli.Context) error {
	node, err := oneNode(c)
	if err != nil {
		return err
	}
	cluster, err := s.connect(c)
	if err != nil {
		return err
	}
	response, err := cluster.RemoveNode(c.Context, &skeinv1.RemoveNodeRequest{Node: node, Force: c.Bool("force"), Volumes: c.Bool("volumes")})
	if err != nil {
		return err
	}
	fmt.Fprintf(s.stdout, "node/%s removed\n", node)
	if message := response.GetMessage(); message != "" {
		fmt.Fprintln(s.stderr, clean(s.here(message)))
	}
	return nil
}
