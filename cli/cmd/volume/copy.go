package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func copyVolumeCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "copy", ArgsUsage: "CLAIM", Usage: "sync a claim's replicas now and wait until they are up to date",
		UsageText: `skein volume copy data
skein volume copy data && skein apply -f new.yaml  replicate before a change`,
		Description: `Replicas are updated automatically every few minutes. "skein volume ls" shows their age.`,
		Flags:       []cli.Flag{cmdutil.QuietFlag()},
		Action:      s.Action(copyVolume),
	}
}

func copyVolume(s *cmdutil.Session, c *cli.Context) error {
	switch {
	case !c.Args().Present():
		return clierr.MissingArg(c, "a claim")
	case c.NArg() > 1:
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	cluster, err := target.ConnectForClaims(s, c, c.Args().First())
	if err != nil {
		return err
	}

	return cluster.Repeat(c.Context, func(ctx context.Context) error {
		return updateReplicas(ctx, s, cluster, c.Args().First())
	})
}

// updateReplicas makes one attempt to update the replicas of a claim, and prints the result of each.
func updateReplicas(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, claim string) error {
	stream, err := cluster.CopyVolume(ctx, &skeinv1.CopyVolumeRequest{Namespace: cluster.Namespace, Claim: claim})
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // the stream has ended or is no longer needed
	progress := s.NewProgress()
	failed := 0
	start := s.Now()
	for {
		msg, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		node := textutil.Sanitize(msg.GetNode())
		if !msg.GetDone() {
			read := bytesize.Progress(msg.GetBytesRead(), msg.GetBytesTotal(), s.Now().Sub(start))
			progress.UpdateLive(node, "read "+read+"; sent "+bytesize.BinaryWithUnit(msg.GetBytesSent()))
			continue
		}
		progress.Done(node, "")
		if msg.GetTimeMs() == 0 {
			failed++
			fmt.Fprintf(s.Stderr, "cannot replicate to %s: %s\n", node, textutil.Sanitize(msg.GetProblem()))
			continue
		}
		asOf := time.UnixMilli(msg.GetTimeMs()).UTC().Format("15:04:05 MST")
		if msg.GetMirror() {
			fmt.Fprintf(s.Text(), "copied to %s: the mirror is in sync, as of %s\n", node, asOf)
			continue
		}
		fmt.Fprintf(s.Text(), "copied to %s: %s in %d files, as of %s; the claim's Pods were frozen for %s\n", node, textutil.Megabytes(msg.GetBytes()), msg.GetFiles(),
			asOf, (time.Duration(msg.GetFrozenUs()) * time.Microsecond).Round(time.Millisecond))
		if msg.GetProblem() != "" {
			fmt.Fprintln(s.Stderr, textutil.Sanitize(msg.GetProblem()))
		}
	}
	if failed > 0 {
		return &clierr.Failure{Message: fmt.Sprintf("some replicas of persistentvolumeclaim %q were not updated; they keep their previous data", claim), Code: clierr.ExitFailed}
	}
	return nil
}
