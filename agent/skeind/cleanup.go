package main

import (
	"errors"
	"fmt"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/lab"
	"github.com/skein-dev/skein/agent/node/dockerguard"
	"github.com/skein-dev/skein/agent/volume/dockervolume/view"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/inert"
)

func cleanupCommand() *cli.Command {
	return &cli.Command{
		Name:  "cleanup",
		Usage: "remove skein's containers, network and data from this host",
		UsageText: `skeind cleanup --yes
skeind cleanup --data-dir /srv/skein --yes
# Stop the containers, but remain a member of the cluster.
skeind cleanup --keep-data --yes`,
		Description: "Without --volumes, cleanup refuses to delete data that exists only on this node. To find " +
			"such data, it queries the running agent, or reads the stored state of an agent that " +
			"stopped recently. To move the data first, run \"skein node drain NAME --move-volumes\".",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "data-dir", Value: "/var/lib/skein", Usage: "`DIR` where the agent stores its state", EnvVars: []string{"SKEIN_DATA_DIR"}},
			&cli.StringFlag{Name: "socket", Value: "/run/skein/skein.sock", Usage: "`PATH` of the agent's socket", EnvVars: []string{"SKEIN_SOCKET"}},
			&cli.StringFlag{Name: "cgroup-parent", Value: "/skein", Hidden: true},
			&cli.BoolFlag{Name: "keep-data", Usage: "keep the data directory, so that this node remains in its cluster"},
			&cli.BoolFlag{Name: "volumes", Usage: "also delete persistent volumes, even if they are the only copy of their data"},
			&cli.BoolFlag{Name: "images", Usage: "delete pushed images that no other node has; implied by --volumes"},
			&cli.BoolFlag{Name: "yes", Usage: "confirm that this node's containers will be stopped and its data deleted"},
		},
		Action: func(c *cli.Context) error {
			if !c.Bool("yes") {
				return &agent.UsageError{
					Text: fmt.Sprintf("this stops all skein containers on this host%s; nothing was changed", deletionNotice(c)),
					Hint: "confirm with --yes; to leave the cluster cleanly, first run \"skein node drain\" and \"skein " +
						"node rm\" on another node",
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
			if c.Bool("keep-data") { // the data will be used again, so its Pods must not be killed
				stop := handover{agent: socketClient(c.String("socket")), out: os.Stdout, stopTimeout: defaultStopTimeout}
				if err := stop.run(c.Context); err != nil && !errors.Is(err, errNoAgent) {
					fmt.Fprintf(os.Stderr, "warning: %v; the containers will be killed\n", err)
				}
			}
			warnAboutMovedProjects(c.String("data-dir"), os.Stderr)

			withInert := inert.In(c.String("data-dir")).Namespaces()
			place := lab.Installation{DataDir: c.String("data-dir"), Cgroup: c.String("cgroup-parent"), Socket: c.String("socket"), KeepData: c.Bool("keep-data")}
			if err := lab.Clean(c.Context, place, os.Stdout); err != nil || place.KeepData {
				return err
			}
			removeInert(c.Context, withInert, dockerengine.DefaultSocket, os.Stderr)
			gateways := dockerguard.BootUnit{Dir: dockerguard.SystemUnitDir, DataDir: place.DataDir}
			return errors.Join(gateways.Remove(), removeViews(view.Host{UnitDir: dockerguard.SystemUnitDir}, place.DataDir), bootstrap.NewDataMounts(place.DataDir).Forget())
		},
	}
}

func deletionNotice(c *cli.Context) string {
	if c.Bool("keep-data") {
		return ""
	}
	return " and deletes " + c.String("data-dir")
}
