package volume

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/listing"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func mirrorVolumeCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "mirror", ArgsUsage: "[CLAIM]", Usage: "convert a claim to a mirrored volume, or back, and wait",
		UsageText: `skein volume mirror data
skein volume mirror data --off       convert it back to a directory
skein volume mirror --default        mirror new claims that name no class
skein volume mirror --default --off  stop doing that`,
		Description: "The data is copied while the Pods keep running. The Pods are restarted once, for the final " +
			"copy. The old data stays on its node for seven days. A mirrored volume reserves the claim's " +
			"whole size on each node that has a copy.",
		Flags: append(cmdutil.WaitFlags(),
			&cli.BoolFlag{Name: "off", Usage: "convert the claim to a directory volume; with --default, remove the default"},
			&cli.BoolFlag{Name: "default", Usage: "make mirrored the cluster's default class; existing volumes do not change"},
		),
		Action: s.Action(mirrorVolume),
	}
}

func mirrorVolume(s *cmdutil.Session, c *cli.Context) error {
	if c.Bool("default") {
		return setMirroredDefault(s, c)
	}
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
		return cluster.ConvertVolume(ctx, &skeinv1.ConvertVolumeRequest{Namespace: cluster.Namespace, Claim: claim, Mirrored: !c.Bool("off"), TimeoutMs: remaining.Milliseconds()})
	}
	subject := "persistentvolumeclaim/" + claim
	result := "is mirrored"
	if waiter.Disabled {
		return wait.UntilAccepted(c.Context, s, subject, "converting", waiter, open)
	}
	waiter.MakesChange = true
	if err := waiter.Follow(c.Context, subject, s.Now().Add(waiter.Timeout), open); err != nil {
		return err
	}
	if c.Bool("off") {
		result = "is not mirrored"
	}
	fmt.Fprintln(s.Text(), subject, result)
	return nil
}

// defaultClass is the StorageClass that --default creates. It is not named "mirrored", so that a
// user's own class of that name stays as it is.
const defaultClass = "mirrored-default"

// setMirroredDefault marks or unmarks defaultClass as the default. The class is never deleted,
// because claims that have no volume yet may name it.
func setMirroredDefault(s *cmdutil.Session, c *cli.Context) error {
	if c.NArg() > 0 {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	on := !c.Bool("off")
	document, err := json.Marshal(map[string]any{
		"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "skein.dev/mirrored",
		"metadata": map[string]any{
			"name": defaultClass, "annotations": map[string]string{"storageclass.kubernetes.io/is-default-class": strconv.FormatBool(on)},
		},
	})
	if err != nil {
		return fmt.Errorf("encode StorageClass: %w", err)
	}
	patched, err := listing.SendPatch(s, c, cluster, &skeinv1.PatchRequest{Object: &skeinv1.ObjectRef{Kind: "storageclass", Name: defaultClass}, MergePatch: document})
	warnings := patched.GetWarnings()
	if connect.CodeOf(err) == connect.CodeNotFound {
		err = nil
		if on {
			var created *skeinv1.ApplyResponse
			created, err = cluster.Apply(c.Context, &skeinv1.ApplyRequest{Manifest: document, Filename: "volume mirror", CreateOnly: true})
			warnings = created.GetWarnings()
		}
	}
	if err != nil {
		return err
	}
	s.Warn(warnings)
	if on {
		fmt.Fprintln(s.Text(), "storageclass/"+defaultClass+" is a default class")
	} else {
		fmt.Fprintln(s.Text(), "storageclass/"+defaultClass+" is not a default class")
	}
	return nil
}
