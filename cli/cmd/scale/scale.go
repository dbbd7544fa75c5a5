// Package scale implements the scale and autoscale commands.
package scale

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/patch"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "scale",
		Category:  cmdutil.GroupChange,
		Usage:     "change the number of replicas, and wait until they are ready",
		ArgsUsage: "--replicas N KIND/NAME… | KIND -l SELECTOR | KIND --all | -f FILE",
		UsageText: `skein scale deploy/web --replicas 5
skein scale web --replicas 0          the Deployment or StatefulSet of that name
skein scale deploy -l app=shop --replicas 2
skein scale web=3 worker=2            services of the project in a folder with a Compose file`,
		Flags:  slices.Concat([]cli.Flag{&cli.IntFlag{Name: "replicas", Usage: "`N` Pods (required)"}, &cli.IntFlag{Name: "current-replicas", Value: -1, Usage: "only if it asks for `N` Pods now"}, cmdutil.ResultFormatFlag(), cmdutil.DryRunFlag()}, cmdutil.TargetFlags(), cmdutil.AllFlags(), cmdutil.WaitFlags()),
		Action: s.Action(runScale),
	}
}

func runScale(s *cmdutil.Session, c *cli.Context) error {
	if numbers := resource.ParseReplicaCounts(c.Args().Slice()); len(numbers) > 0 && !c.IsSet("replicas") { // as docker compose takes them
		var failures []error
		for _, one := range numbers {
			failures = append(failures, scaleTo(s, c, []string{one.Name}, one.Replicas))
		}
		return clierr.Join(failures)
	}
	if !c.IsSet("replicas") {
		return clierr.MissingArg(c, "--replicas")
	}
	return scaleTo(s, c, c.Args().Slice(), c.Int("replicas"))
}

func scaleTo(s *cmdutil.Session, c *cli.Context, args []string, replicas int) error {
	if replicas < 0 {
		return clierr.Usage("", "--replicas %d: want none or more", replicas)
	}
	refs, err := resource.ParseRefs(args, "")
	if err != nil {
		return err
	}
	const hint = scalableKinds + " can: skein scale deploy/NAME --replicas N"
	if err := scalable(refs, hint); err != nil {
		return err
	}
	merge := fmt.Appendf(nil, `{"spec":{"replicas":%d}}`, replicas)
	to, err := target.ResolveServices(s, c, args)
	if err != nil {
		return err
	}
	if target.BareNames(args) { // of which it was not known what they are
		if err := scalable(to.Refs, hint); err != nil {
			return err
		}
	}
	did := fmt.Sprintf("scaled to %d", replicas)
	if c.Int("current-replicas") < 0 {
		return patch.Targets(s, c, to, &skeinv1.PatchRequest{MergePatch: merge}, did)
	}
	var failures []error
	for _, ref := range to.Refs {
		version, err := hasReplicas(to.Cluster, c, ref, c.Int("current-replicas"))
		if err == nil {
			one := &target.Set{Cluster: to.Cluster, Refs: []*skeinv1.ObjectRef{ref}, Wait: to.Wait}
			err = patch.Targets(s, c, one, &skeinv1.PatchRequest{MergePatch: merge, ExpectVersion: version}, did)
		}
		failures = append(failures, err)
	}
	return clierr.Join(failures)
}

// hasReplicas refuses an object that asks for another number of Pods, and returns its version.
func hasReplicas(t *client.Cluster, c *cli.Context, ref *skeinv1.ObjectRef, want int) (uint64, error) {
	object, version, err := resource.Read(c.Context, t, ref)
	if err != nil {
		return 0, err
	}
	if have := output.Field(object, "spec", "replicas"); fmt.Sprint(have) != strconv.Itoa(want) {
		return 0, clierr.Failed("", "%s asks for %v Pods, not for %d; nothing was changed", resource.FormatRef(ref), have, want)
	}
	return version, nil
}

// scalableKinds are those that have a number of replicas.
const scalableKinds = "Deployments, StatefulSets, ReplicaSets and ReplicationControllers"

// scalable refuses a kind that is known to have no number of replicas.
func scalable(refs []*skeinv1.ObjectRef, hint string) error {
	for _, ref := range refs {
		k := resource.LookupKind(ref.GetKind())
		if !k.Scalable && slices.ContainsFunc(resource.Kinds, func(one resource.Kind) bool { return one.Name == k.Name }) {
			return clierr.Usage(hint, "%s cannot be scaled", k.Names[1])
		}
	}
	return nil
}
