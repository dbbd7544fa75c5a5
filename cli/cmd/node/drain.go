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

// NewCordonCommand returns the cordon command. Like uncordon and drain, it is available both under
// "skein node" and, as in kubectl, at the top level.
func NewCordonCommand(s *cmdutil.Session, parent string) *cli.Command {
	return &cli.Command{
		Name: "cordon", Category: cmdutil.GroupNodes, ArgsUsage: "NODE…", Usage: "stop scheduling new Pods on nodes",
		UsageText: parent + " cordon n1",
		Action:    func(c *cli.Context) error { return setUnschedulable(s, c, true, "cordoned") },
	}
}

func NewUncordonCommand(s *cmdutil.Session, parent string) *cli.Command {
	return &cli.Command{
		Name: "uncordon", Category: cmdutil.GroupNodes, ArgsUsage: "NODE…", Usage: "resume scheduling on nodes and cancel any drain",
		UsageText: parent + " uncordon n1",
		Action:    func(c *cli.Context) error { return setUnschedulable(s, c, nil, "uncordoned") },
	}
}

func NewDrainCommand(s *cmdutil.Session, parent string) *cli.Command {
	return &cli.Command{
		Name: "drain", Category: cmdutil.GroupNodes, ArgsUsage: "NODE", Usage: "cordon a node and evict the Pods that can move",
		UsageText: strings.ReplaceAll(`PARENT drain n1
PARENT drain n1 --timeout 10m && ssh n1 reboot
PARENT drain n1 --move-volumes  also move the data of claims
PARENT drain n1 --force         also delete Pods that have no controller`, "PARENT", parent),
		Flags: append(
			cmdutil.WaitFlags(),
			&cli.BoolFlag{Name: "force", Usage: "continue even if some Pods have no controller, and delete those Pods"},
			&cli.BoolFlag{Name: "move-volumes", Usage: "also move PersistentVolumeClaims and the Pods that use them, which otherwise stay on the node unless they are mirrored"},
			&cli.BoolFlag{Name: "delete-emptydir-data", Usage: "no effect, accepted for kubectl compatibility; an emptyDir is always deleted with its Pod"},
			&cli.BoolFlag{Name: "ignore-daemonsets", Usage: "no effect; DaemonSet Pods always stay on the node"},
		),
		Action: s.Action(runDrain),
	}
}

func setUnschedulable(s *cmdutil.Session, c *cli.Context, value any, action string) error {
	if !c.Args().Present() {
		return clierr.MissingArg(c, "a node")
	}
	args := append([]string{"node"}, c.Args().Slice()...)
	return patch.Each(s, c, args, map[string]any{"spec": map[string]any{"unschedulable": value}}, action)
}

func runDrain(s *cmdutil.Session, c *cli.Context) error {
	node, err := nodeArg(c)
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
	open := func(ctx context.Context, remaining time.Duration) (wait.AwaitStream, error) {
		return cluster.Drain(ctx, &skeinv1.DrainRequest{Node: node, TimeoutMs: remaining.Milliseconds(), Force: c.Bool("force"), Volumes: c.Bool("move-volumes")})
	}
	if waiter.Disabled {
		return wait.UntilAccepted(c.Context, s, "node/"+node, "draining", waiter, open)
	}
	subject := "node/" + node
	waiter.MakesChange = true
	waiter.Undo = "run \"skein node uncordon " + node + `" to cancel the drain and allow new Pods on the node`
	if err := waiter.Follow(c.Context, subject, s.Now().Add(waiter.Timeout), open); err != nil {
		return err
	}
	fmt.Fprintf(s.Text(), "%s drained\n", subject)
	return nil
}
