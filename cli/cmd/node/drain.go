package node

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/patch"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// NewCordonCommand and the next two stand below "skein node" and, as with kubectl, at the top.
func NewCordonCommand(s *cmdutil.Session, parent string) *cli.Command {
	return &cli.Command{
		Name: "cordon", Category: cmdutil.GroupMachines, ArgsUsage: "NODE…", Usage: "schedule no new Pods on nodes; running ones stay",
		UsageText: parent + " cordon n1",
		Action:    func(c *cli.Context) error { return setUnschedulable(s, c, true, "cordoned") },
	}
}

func NewUncordonCommand(s *cmdutil.Session, parent string) *cli.Command {
	return &cli.Command{
		Name: "uncordon", Category: cmdutil.GroupMachines, ArgsUsage: "NODE…", Usage: "schedule Pods on nodes again, and cancel a drain",
		UsageText: parent + " uncordon n1",
		Action:    func(c *cli.Context) error { return setUnschedulable(s, c, nil, "uncordoned") },
	}
}

func NewDrainCommand(s *cmdutil.Session, parent string) *cli.Command {
	return &cli.Command{
		Name: "drain", Category: cmdutil.GroupMachines, ArgsUsage: "NODE", Usage: "cordon a node and move its Pods elsewhere, and wait; those that cannot move stay",
		UsageText: strings.ReplaceAll(`PARENT drain n1
PARENT drain n1 --timeout 10m && ssh n1 reboot
PARENT drain n1 --move-volumes    with the data of PersistentVolumeClaims
PARENT drain n1 --force           with Pods that nobody makes again`, "PARENT", parent),
		Flags: append(
			cmdutil.WaitFlags(),
			&cli.BoolFlag{Name: "force", Usage: "delete Pods that belong to no Deployment, instead of refusing"},
			&cli.BoolFlag{Name: "move-volumes", Usage: "move the data of PersistentVolumeClaims too, with the Pods that use it; without it these stay"},
			&cli.BoolFlag{Name: "delete-emptydir-data", Usage: "changes nothing, as with kubectl it must be said: an emptyDir ends with its Pod"},
			&cli.BoolFlag{Name: "ignore-daemonsets", Usage: "changes nothing: Pods of DaemonSets stay anyway"},
		),
		Action: s.Action(runDrain),
	}
}

func setUnschedulable(s *cmdutil.Session, c *cli.Context, value any, did string) error {
	if !c.Args().Present() {
		return clierr.MissingArg(c, "a node")
	}
	args := append([]string{"node"}, c.Args().Slice()...)
	return patch.Each(s, c, args, map[string]any{"spec": map[string]any{"unschedulable": value}}, did)
}

func runDrain(s *cmdutil.Session, c *cli.Context) error {
	node, err := oneNode(c)
	if err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	waiter, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}
	open := func(ctx context.Context, left time.Duration) (wait.AwaitStream, error) {
		return cluster.Drain(ctx, &skeinv1.DrainRequest{Node: node, TimeoutMs: left.Milliseconds(), Force: c.Bool("force"), Volumes: c.Bool("move-volumes")})
	}
	if waiter.Disabled {
		return wait.UntilAccepted(c.Context, s, "node/"+node, "draining", waiter, open)
	}
	subject := "node/" + node
	waiter.Asks = true
	waiter.Undo = "\"skein node uncordon " + node + "\" ends it, and lets new Pods on the node"
	if err := waiter.Follow(c.Context, subject, s.Now().Add(waiter.Timeout), open); err != nil {
		return err
	}
	fmt.Fprintf(s.Stdout, "%s drained\n", subject)
	return nil
}
