package cmdutil

import "github.com/urfave/cli/v2"

// WalkCommands calls f for each command and its descendants, parents first.
func WalkCommands(commands []*cli.Command, f func(*cli.Command)) {
	for _, c := range commands {
		f(c)
		WalkCommands(c.Subcommands, f)
	}
}

// The command groups of "skein --help", in display order.
const (
	GroupInspect    = "Inspect"
	GroupManage     = "Deploy and manage"
	GroupContainers = "Containers"
	GroupNodes      = "Nodes"
	GroupImages     = "Images"
	GroupCluster    = "Cluster"
)

var Groups = []string{GroupInspect, GroupManage, GroupContainers, GroupNodes, GroupImages, GroupCluster}
