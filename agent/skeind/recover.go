package main

import (
	"log/slog"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/agent/cluster/bootstrap"
)

func recoverCommand() *cli.Command {
	return &cli.Command{
		Name:  "recover",
		Usage: "recover a cluster that has permanently lost its quorum or whose Raft log is damaged; run this on a surviving voter",
		UsageText: `# Show this node's state and what may be lost.
skeind recover
# Make this node the only voter.
skeind recover --yes
# Compare with the disk of another voter.
skeind recover --peer-dir /mnt/disk2/var/lib/skein`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "data-dir", Value: "/var/lib/skein", Usage: "`DIR` where the agent stores its state", EnvVars: []string{"SKEIN_DATA_DIR"}},
			&cli.StringSliceFlag{Name: "peer-dir", Usage: "compare with another voter's state in `DIR`; can be repeated"},
			&cli.BoolFlag{Name: "yes", Usage: "confirm that changes stored only on the lost voters or in damaged files will be discarded"},
			&cli.BoolFlag{Name: "force", Usage: "continue even if another voter is reachable, or a --peer-dir has newer state"},
		},
		Action: func(c *cli.Context) error {
			if os.Geteuid() != 0 {
				return &bootstrap.UsageError{Text: "recover must be run as root", Hint: "run it with sudo"}
			}
			return bootstrap.Recover(c.Context, bootstrap.Recovery{
				DataDir: c.String("data-dir"), PeerDirs: c.StringSlice("peer-dir"),
				Yes: c.Bool("yes"), Force: c.Bool("force"), Out: os.Stdout,
				Logger: slog.New(slog.DiscardHandler),
			})
		},
	}
}
