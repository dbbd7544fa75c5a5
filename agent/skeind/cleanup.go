package main

import (
	"fmt"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/lab"
)

func cleanupCommand() *cli.Command {
	return &cli.Command{
		Name:  "cleanup",
		Usage: "remove everything skein made on this machine, data last",
		UsageText: `skeind cleanup --yes
skeind cleanup --data-dir /srv/skein --yes
skeind cleanup --keep-data --yes      end what runs here; the next start goes on in the same cluster`,
		Description: "Data that is nowhere else is not removed without --volumes. Whether other nodes have it the agent tells, if it still runs, or what it knew, if it stopped just now. \"skein node drain NAME --move-volumes\" takes it along first.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "data-dir", Value: "/var/lib/skein", Usage: "the agent's `FOLDER` of state", EnvVars: []string{"SKEIN_DATA_DIR"}},
			&cli.StringFlag{Name: "socket", Value: "/run/skein/skein.sock", Usage: "`PATH` of the agent's socket", EnvVars: []string{"SKEIN_SOCKET"}},
			&cli.StringFlag{Name: "cgroup-parent", Value: "/skein", Hidden: true},
			&cli.BoolFlag{Name: "keep-data", Usage: "leave the data directory, with which this machine stays in its cluster"},
			&cli.BoolFlag{Name: "volumes", Usage: "remove persistent volumes, too, though their data may be nowhere else"},
			&cli.BoolFlag{Name: "images", Usage: "remove pushed images that no other node has; --volumes implies it"},
			&cli.BoolFlag{Name: "yes", Usage: "go ahead: the containers of this machine end, and its data is gone"},
		},
		Action: func(c *cli.Context) error {
			if !c.Bool("yes") {
				return &agent.UsageError{
					Text: fmt.Sprintf("this ends every container of skein on this machine%s; nothing was changed", removes(c)),
					Hint: "say --yes to go ahead; \"skein node drain\" and \"skein node rm\" on another machine first keep the cluster in order",
				}
			}
			if !c.Bool("keep-data") && !c.Bool("volumes") {
				if err := checkVolumes(c.Context, c.String("data-dir"), c.String("socket")); err != nil {
					return err
				}
			}
			if !c.Bool("keep-data") {
				if err := checkImages(c.String("data-dir"), c.Bool("images") || c.Bool("volumes"), os.Stderr); err != nil {
					return err
				}
			}
			place := lab.Place{DataDir: c.String("data-dir"), Cgroup: c.String("cgroup-parent"), Socket: c.String("socket"), KeepData: c.Bool("keep-data")}
			return lab.Clean(c.Context, place, os.Stdout)
		},
	}
}

func removes(c *cli.Context) string {
	if c.Bool("keep-data") {
		return ""
	}
	return " and removes " + c.String("data-dir")
}
