// Package cluster implements the cluster commands, which install, upgrade, reboot and remove nodes.
package cluster

import (
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
)

// NewCommand returns the cluster command.
func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "cluster",
		Category: cmdutil.GroupCluster,
		Usage:    "install and maintain the servers",
		Subcommands: []*cli.Command{
			upCommand(s),
			upgradeCommand(s),
			rebootCommand(s),
			rmCommand(s),
		},
	}
}
