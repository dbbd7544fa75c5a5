package cmdutil

import "github.com/urfave/cli/v2"

// WalkCommands calls f for every command below, parents first.
func WalkCommands(commands []*cli.Command, f func(*cli.Command)) {
	for _, c := range commands {
		f(c)
		WalkCommands(c.Subcommands, f)
	}
}

// The groups of "skein --help", in this order.
const (
	GroupSee      = "See"
	GroupChange   = "Change"
	GroupInside   = "Inside a container"
	GroupMachines = "Machines"
	GroupImages   = "Images"
	GroupCluster  = "Cluster"
)

var Groups = []string{GroupSee, GroupChange, GroupInside, GroupMachines, GroupImages, GroupCluster}
