package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (s *session) moveVolumeCommand() *cli.Command {
	return &cli.Command{
		Name: "move", ArgsUsage: "CLAIM", Usage: "take the data of a PersistentVolumeClaim to another node, with the Pods that use it, and wait",
		UsageText: `skein volume move data
skein volume move data --to n2`,
		Description: "The data is sent while the Pods run. They stop only for what is left then. Claims that one Pod uses move together.",
		Flags:       append(waitFlags(), &cli.StringFlag{Name: "to", Usage: "the `NODE`; without it the one that fits best"}),
		Action:      s.moveVolume,
	}
}

func (s *session) failoverVolumeCommand() *cli.Command {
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
		Action: s.failoverVolume,
	}
}

// oneClaim returns the claim that a command names.
func oneClaim(c *cli.Context) (string, error) {
	switch c.NArg() {
	case 0:
		return "", missing(c, "a claim")
	case 1:
		return c.Args().First(), nil
	default:
		return "", tooMany(c, c.Args().Get(1))
	}
}

func (s *session) moveVolume(c *cli.Context) error {
	claim, err := oneClaim(c)
	if err != nil {
		return err
	}
	cluster, err := s.connectForClaims(c, claim)
	if err != nil {
		return err
	}
	wait, err := s.newWaiting(c, cluster)
	if err != nil {
		return err
	}
	open := func(ctx context.Context, left time.Duration) (awaitStream, error) {
		return cluster.MoveVolume(ctx, &skeinv1.MoveVolumeRequest{Namespace: cluster.namespace, Claim: claim, To: c.String("to"), TimeoutMs: left.Milliseconds()})
	}
	subject := "persistentvolumeclaim/" + claim
	if wait.off {
		return s.begin(c.Context, subject, "moving", wait, open)
	}
	wait.asks = true
	if err := wait.follow(c.Context, subject, s.now().Add(wait.timeout), open); err != nil {
		return err
	}
	fmt.Fprintf(s.stdout, "%s moved\n", subject)
	return nil
}

func (s *session) failoverVolume(c *cli.Context) error {
	claim, err := oneClaim(c)
	if err != nil {
		return err
	}
	cluster, err := s.connectForClaims(c, claim)
	if err != nil {
		return err
	}
	answer, err := cluster.FailoverVolume(c.Context, &skeinv1.FailoverVolumeRequest{Namespace: cluster.namespace, Claim: claim, NodeIsOff: c.Bool("node-is-off"), Remains: c.String("remains"), Force: c.Bool("force")})
	if err != nil {
		return err
	}
	fmt.Fprintln(s.stdout, clean(s.here(answer.GetMessage())))
	return nil
}
