// Package scale implements the scale and autoscale commands.
package scale

import (
	"encoding/json"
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
		Category:  cmdutil.GroupManage,
		Usage:     "set the number of replicas and wait until they are ready",
		ArgsUsage: "--replicas N KIND/NAME… | KIND -l SELECTOR | KIND --all | -f FILE",
		UsageText: `skein scale deploy/web --replicas 5
skein scale deploy -l app=shop --replicas 2
skein scale web --replicas 0  the Deployment or StatefulSet named web
skein scale web=3 worker=2    services in this directory's Compose file`,
		Flags:  slices.Concat([]cli.Flag{&cli.IntFlag{Name: "replicas", Usage: "run `N` replicas (required)"}, &cli.IntFlag{Name: "current-replicas", Value: -1, Usage: "scale only if the current number of replicas is `N`"}, cmdutil.ResultFormatFlag(), cmdutil.DryRunFlag()}, cmdutil.TargetFlags(), cmdutil.AllFlags(), cmdutil.WaitFlags()),
		Action: s.Action(runScale),
	}
}

func runScale(s *cmdutil.Session, c *cli.Context) error {
	if counts := resource.ParseReplicaCounts(c.Args().Slice()); len(counts) > 0 && !c.IsSet("replicas") { // the syntax of "docker compose scale"
		var failures []error
		for _, count := range counts {
			failures = append(failures, scaleTo(s, c, []string{count.Name}, count.Replicas))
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
		return clierr.Usage("", "--replicas %d: must not be negative", replicas)
	}
	refs, err := resource.ParseRefs(args, "")
	if err != nil {
		return err
	}
	const hint = scalableKinds + " can be scaled: skein scale deploy/NAME --replicas N"
	if err := checkScalable(refs, hint); err != nil {
		return err
	}
	targets, err := target.ResolveServices(s, c, args)
	if err != nil {
		return err
	}
	if target.BareNames(args) { // the kinds were unknown until the names were resolved
		if err := checkScalable(targets.Refs, hint); err != nil {
			return err
		}
	}
	action := fmt.Sprintf("scaled to %d", replicas)
	if c.Int("current-replicas") < 0 && !slices.ContainsFunc(targets.Refs, func(ref *skeinv1.ObjectRef) bool { return !resource.IsBuiltin(ref.GetKind()) }) {
		return patch.Targets(s, c, targets, &skeinv1.PatchRequest{MergePatch: replicasPatch(resource.Kind{}, replicas)}, action)
	}
	var failures []error
	for _, ref := range targets.Refs {
		request, err := scaleRequest(targets.Cluster, c, ref, replicas)
		if err == nil {
			single := &target.Set{Cluster: targets.Cluster, Refs: []*skeinv1.ObjectRef{ref}, Wait: targets.Wait}
			err = patch.Targets(s, c, single, request, action)
		}
		failures = append(failures, err)
	}
	return clierr.Join(failures)
}

// replicasPatch returns the merge patch that sets the replica count of an object of kind k.
func replicasPatch(k resource.Kind, replicas int) []byte {
	var value any = replicas
	for _, name := range slices.Backward(k.ReplicasPath()) {
		value = map[string]any{name: value}
	}
	merge, _ := json.Marshal(value) // maps and numbers can always be encoded
	return merge
}

// scaleRequest returns the request that scales one object. It fails if the object's replica count
// differs from --current-replicas.
func scaleRequest(cluster *client.Cluster, c *cli.Context, ref *skeinv1.ObjectRef, replicas int) (*skeinv1.PatchRequest, error) {
	k := resource.ResolveKind(c.Context, cluster, ref.GetKind())
	if k.Group != "" && !k.Scalable {
		return nil, clierr.Usage(`change the object with "skein edit `+resource.FormatRef(ref)+`"`, "%s cannot be scaled: their definition has no scale subresource", k.Names[1])
	}
	request := &skeinv1.PatchRequest{MergePatch: replicasPatch(k, replicas)}
	want := c.Int("current-replicas")
	if want < 0 {
		return request, nil
	}
	object, version, err := resource.Read(c.Context, cluster, ref)
	if err != nil {
		return nil, err
	}
	if current := output.Field(object, k.ReplicasPath()...); fmt.Sprint(current) != strconv.Itoa(want) {
		return nil, clierr.Failed("", "%s has %v replicas, not %d; nothing was changed", resource.FormatRef(ref), current, want)
	}
	request.ExpectVersion = version
	return request, nil
}

// scalableKinds lists the kinds that have a replica count.
const scalableKinds = "Deployments, StatefulSets, ReplicaSets and ReplicationControllers"

// checkScalable rejects kinds that are known to have no replica count.
func checkScalable(refs []*skeinv1.ObjectRef, hint string) error {
	for _, ref := range refs {
		k := resource.LookupKind(ref.GetKind())
		if !k.Scalable && slices.ContainsFunc(resource.Kinds, func(known resource.Kind) bool { return known.Name == k.Name }) {
			return clierr.Usage(hint, "%s cannot be scaled", k.Names[1])
		}
	}
	return nil
}
