package volume

import (
	"context"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func moveVolumeCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "move", ArgsUsage: "CLAIM", Usage: "take the data of a PersistentVolumeClaim to another node, with the Pods that use it, and wait",
		UsageText: `skein volume move data
skein volume move data --to n2`,
		Description: "The data is sent while the Pods run. They stop only for what is left then. Claims that one Pod uses move together.",
		Flags:       append(cmdutil.WaitFlags(), &cli.StringFlag{Name: "to", Usage: "the `NODE`; without it the one that fits best"}),
		Action:      s.Action(moveVolume),
	}
}

func failoverVolumeCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "failover", ArgsUsage: "CLAIM", Usage: "go on from the copy of a PersistentVolumeClaim whose node is lost",
		UsageText: `skein volume failover data                  says how old the copy is
skein volume failover data --node-is-off
skein volume failover data --remains n1      from what an earlier node has kept, where that is all there is`,
		Description: "What was written after the copy is lost. If the old node comes back, its data is kept there for seven days, and longer while there may be nothing newer.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "node-is-off", Usage: "you have made sure that the node is off: one that is only cut off still writes"},
			&cli.BoolFlag{Name: "force", Usage: "with --node-is-off: fail over even if the replicas of a Pod's claims are from different times"},
			&cli.StringFlag{Name: "remains", Usage: "go on from what the `NODE` has kept since it was lost, as \"skein volume describe\" shows it"},
		},
		Action: s.Action(failoverVolume),
	}
}

// oneClaim returns the claim that a command names.
func oneClaim(c *cli.Context) (string, error) {
	switch c.NArg() {
	case 0:
		return "", clierr.MissingArg(c, "a claim")
	case 1:
		return c.Args().First(), nil
	default:
		return "", clierr.UnexpectedArg(c, c.Args().Get(1))
	}
}

func moveVolume(s *cmdutil.Session, c *cli.Context) error {
	claim, err := oneClaim(c)
	if err != nil {
		return err
	}
	cluster, err := target.ConnectForClaims(s, c, claim)
	if err != nil {
		return err
	}
	waiter, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}
	open := func(ctx context.Context, left time.Duration) (wait.AwaitStream, error) {
		return cluster.MoveVolume(ctx, &skeinv1.MoveVolumeRequest{Namespace: cluster.Namespace, Claim: claim, To: c.String("to"), TimeoutMs: left.Milliseconds()})
	}
	subject := "persistentvolumeclaim/" + claim
	if waiter.Disabled {
		return wait.UntilAccepted(c.Context, s, subject, "moving", waiter, open)
	}
	waiter.Asks = true
	if err := waiter.Follow(c.Context, subject, s.Now().Add(waiter.Timeout), open); err != nil {
		return err
	}
	fmt.Fprintf(s.Stdout, "%s moved\n", subject)
	return nil
}

func failoverVolume(s *cmdutil.Session, c *cli.Context) error {
	claim, err := oneClaim(c)
	if err != nil {
		return err
	}
	cluster, err := target.ConnectForClaims(s, c, claim)
	if err != nil {
		return err
	}
	answer, err := cluster.FailoverVolume(c.Context, &skeinv1.FailoverVolumeRequest{Namespace: cluster.Namespace, Claim: claim, NodeIsOff: c.Bool("node-is-off"), Remains: c.String("remains"), Force: c.Bool("force")})
	if err != nil {
		return err
	}
	fmt.Fprintln(s.Stdout, textutil.Sanitize(s.Qualify(answer.GetMessage())))
	return nil
}
