package volume

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func copyVolumeCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "copy", ArgsUsage: "CLAIM", Usage: "copy the data of a PersistentVolumeClaim to its other nodes now, and wait for it",
		UsageText: `skein volume copy data
skein volume copy data && skein apply -f new.yaml    a copy from before the change`,
		Description: "Copies are made every few minutes without being asked for. \"skein volume ls\" shows how old they are.",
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
	claim := c.Args().First()
	stream, err := cluster.CopyVolume(c.Context, &skeinv1.CopyVolumeRequest{Namespace: cluster.Namespace, Claim: claim})
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // it has ended, or is not needed
	shown := output.NewProgress(io.Discard, false, s.Columns)
	if s.ErrTTY {
		shown = output.NewProgress(s.Stderr, true, s.Columns)
	}
	failed := 0
	for {
		far, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		node := textutil.Sanitize(far.GetNode())
		if !far.GetDone() {
			shown.Update(node, "", textutil.Megabytes(far.GetBytesRead())+" of "+textutil.Megabytes(max(far.GetBytesRead(), far.GetBytesTotal()))+" read, "+textutil.Megabytes(far.GetBytesSent())+" sent")
			continue
		}
		shown.Done(node, "")
		if far.GetTimeMs() == 0 {
			failed++
			fmt.Fprintf(s.Stderr, "no copy on %s: %s\n", node, textutil.Sanitize(far.GetProblem()))
			continue
		}
		fmt.Fprintf(s.Stdout, "copied to %s: %s in %d files, as of %s; its Pods stood still for %s\n", node, textutil.Megabytes(far.GetBytes()), far.GetFiles(),
			time.UnixMilli(far.GetTimeMs()).UTC().Format("15:04:05 MST"), (time.Duration(far.GetFrozenUs()) * time.Microsecond).Round(time.Millisecond))
		if far.GetProblem() != "" {
			fmt.Fprintln(s.Stderr, textutil.Sanitize(far.GetProblem()))
		}
	}
	if failed > 0 {
		return &clierr.Failure{Message: fmt.Sprintf("the data of persistentvolumeclaim %q was not copied to each node; older copies stay", claim), Code: clierr.ExitFailed}
	}
	return nil
}
