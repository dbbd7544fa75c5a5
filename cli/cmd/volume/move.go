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
		Name: "move", ArgsUsage: "CLAIM", Usage: "move a claim and its Pods to another node and wait",
		UsageText: `skein volume move data
skein volume move data --to n2`,
		Description: "The Pods stop only for the final sync. Claims that are used by the same Pod move together.",
		Flags:       append(cmdutil.WaitFlags(), &cli.StringFlag{Name: "to", Usage: "destination `NODE` (default: chosen automatically)"}),
		Action:      s.Action(moveVolume),
	}
}

func failoverVolumeCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "failover", ArgsUsage: "CLAIM", Usage: "fail over a claim to its replica after its node is lost",
		UsageText: `skein volume failover data                show the age of the replica
skein volume failover data --node-is-off  fail over
skein volume failover data --remains n1   last resort: use data left on n1`,
		Description: "Writes since the last sync will be lost. If the old node comes back, the data on that node " +
			"is kept for seven days, or longer if it may be newer than any other copy.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "node-is-off", Usage: "confirm that the node is powered off; a node that is only unreachable may still be writing"},
			&cli.BoolFlag{Name: "force", Usage: "with --node-is-off, fail over even if a mirrored volume's copy may be out of date, which can lose writes, or if a Pod's volumes were last replicated at different times"},
			&cli.StringFlag{Name: "remains", Usage: "use the data that an earlier failover left on `NODE`, as shown by \"skein volume describe\""},
		},
		Action: s.Action(failoverVolume),
	}
}

// claimArg returns the command's single claim argument.
func claimArg(c *cli.Context) (string, error) {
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
	claim, err := claimArg(c)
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
	open := func(ctx context.Context, remaining time.Duration) (wait.AwaitStream, error) {
		return cluster.MoveVolume(ctx, &skeinv1.MoveVolumeRequest{Namespace: cluster.Namespace, Claim: claim, To: c.String("to"), TimeoutMs: remaining.Milliseconds()})
	}
	subject := "persistentvolumeclaim/" + claim
	if waiter.Disabled {
		return wait.UntilAccepted(c.Context, s, subject, "moving", waiter, open)
	}
	waiter.MakesChange = true
	if err := waiter.Follow(c.Context, subject, s.Now().Add(waiter.Timeout), open); err != nil {
		return err
	}
	fmt.Fprintf(s.Text(), "%s moved\n", subject)
	return nil
}

func failoverVolume(s *cmdutil.Session, c *cli.Context) error {
	claim, err := claimArg(c)
	if err != nil {
		return err
	}
	cluster, err := target.ConnectForClaims(s, c, claim)
	if err != nil {
		return err
	}
	resp, err := cluster.FailoverVolume(c.Context, &skeinv1.FailoverVolumeRequest{Namespace: cluster.Namespace, Claim: claim, NodeIsOff: c.Bool("node-is-off"), Remains: c.String("remains"), Force: c.Bool("force")})
	if err != nil {
		return err
	}
	fmt.Fprintln(s.Text(), textutil.Sanitize(s.Qualify(resp.GetMessage())))
	return nil
}
