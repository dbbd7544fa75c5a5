package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (s *session) scaleCommand() *cli.Command {
	return &cli.Command{
		Name:      "scale",
		Category:  groupChange,
		Usage:     "change the number of replicas, and wait until they are ready",
		ArgsUsage: "--replicas N KIND/NAME… | KIND -l SELECTOR | KIND --all | -f FILE",
		UsageText: `skein scale deploy/web --replicas 5
skein scale web --replicas 0          the Deployment or StatefulSet of that name
skein scale deploy -l app=shop --replicas 2
skein scale web=3 worker=2            services of the project in a folder with a Compose file`,
		Flags:  slices.Concat([]cli.Flag{&cli.IntFlag{Name: "replicas", Usage: "`N` Pods (required)"}, &cli.IntFlag{Name: "current-replicas", Value: -1, Usage: "only if it asks for `N` Pods now"}, outcomeFlag(), dryRunFlag()}, targetFlags(), allFlags(), waitFlags()),
		Action: s.scale,
	}
}

func (s *session) scale(c *cli.Context) error {
	if numbers := numbered(c.Args().Slice()); len(numbers) > 0 && !c.IsSet("replicas") { // as docker compose takes them
		var failures []error
		for _, one := range numbers {
			failures = append(failures, s.scaleTo(c, []string{one.name}, one.replicas))
		}
		return joinFailures(failures)
	}
	if !c.IsSet("replicas") {
		return missing(c, "--replicas")
	}
	return s.scaleTo(c, c.Args().Slice(), c.Int("replicas"))
}

type numberedName struct {
	name     string
	replicas int
}

// numbered reads NAME=N…, nil if one of the arguments is something else.
func numbered(args []string) []numberedName {
	var all []numberedName
	for _, arg := range args {
		name, number, _ := strings.Cut(arg, "=")
		replicas, err := strconv.Atoi(number)
		if err != nil || name == "" {
			return nil
		}
		all = append(all, numberedName{name, replicas})
	}
	return all
}

func (s *session) scaleTo(c *cli.Context, args []string, replicas int) error {
	if replicas < 0 {
		return usageError("", "--replicas %d: want none or more", replicas)
	}
	refs, err := parseRefs(args, "")
	if err != nil {
		return err
	}
	const hint = scalableKinds + " can: skein scale deploy/NAME --replicas N"
	if err := scalable(refs, hint); err != nil {
		return err
	}
	merge := fmt.Appendf(nil, `{"spec":{"replicas":%d}}`, replicas)
	to, err := s.serviceTargets(c, args)
	if err != nil {
		return err
	}
	if namesAlone(args) { // of which it was not known what they are
		if err := scalable(to.refs, hint); err != nil {
			return err
		}
	}
	did := fmt.Sprintf("scaled to %d", replicas)
	if c.Int("current-replicas") < 0 {
		return s.patchTargets(c, to, &skeinv1.PatchRequest{MergePatch: merge}, did)
	}
	var failures []error
	for _, ref := range to.refs {
		version, err := to.cluster.hasReplicas(c, ref, c.Int("current-replicas"))
		if err == nil {
			one := &targets{cluster: to.cluster, refs: []*skeinv1.ObjectRef{ref}, wait: to.wait}
			err = s.patchTargets(c, one, &skeinv1.PatchRequest{MergePatch: merge, ExpectVersion: version}, did)
		}
		failures = append(failures, err)
	}
	return joinFailures(failures)
}

// hasReplicas refuses an object that asks for another number of Pods, and returns its version.
func (t *cluster) hasReplicas(c *cli.Context, ref *skeinv1.ObjectRef, want int) (uint64, error) {
	object, version, err := t.read(c.Context, ref)
	if err != nil {
		return 0, err
	}
	if have := field(object, "spec", "replicas"); fmt.Sprint(have) != strconv.Itoa(want) {
		return 0, failed("", "%s asks for %v Pods, not for %d; nothing was changed", shown(ref), have, want)
	}
	return version, nil
}

// patchEach merges the same into every object that args name, then waits.
func (s *session) patchEach(c *cli.Context, args []string, patch map[string]any, did string) error {
	merge, err := json.Marshal(patch)
	if err != nil {
		return fmt.Errorf("encode the change: %w", err)
	}
	return s.patchAll(c, args, &skeinv1.PatchRequest{MergePatch: merge}, did)
}

// namedRefs reads objects that must have names.
func (t *cluster) namedRefs(c *cli.Context, args []string) ([]*skeinv1.ObjectRef, error) {
	refs, err := parseRefs(args, t.namespace)
	if err != nil {
		return nil, err
	}
	if len(refs) == 0 {
		return nil, missing(c, "a kind and a name")
	}
	if refs[0].GetName() == "" {
		return nil, t.unnamed(c, refs[0].GetKind())
	}
	return refs, nil
}

// unnamed refuses a kind without a name, which may be a name without its kind.
func (t *cluster) unnamed(c *cli.Context, word string) *failure {
	hint := "usage: " + usageLine(c.Command)
	if len(kindOf(word).words) == 1 {
		hint = t.called(c.Context, word)
	}
	return usageError(hint, "%q: want KIND/NAME", word)
}

// called proposes what has a name, of the kinds that people call by it.
func (t *cluster) called(ctx context.Context, name string) string {
	for _, kind := range []string{"deploy", "sts", "ds", "cronjob", "job", "pod", "svc", "pvc", "node"} {
		err := t.look(ctx, &skeinv1.ObjectRef{Kind: kind, Namespace: t.namespace, Name: name})
		if err == nil {
			return "did you mean " + kind + "/" + name + "?"
		}
		if passing(err) || ctx.Err() != nil {
			return "name its kind, too: deploy/" + name
		}
	}
	return "nothing has this name in namespace " + t.namespace + "; see \"skein get all\""
}
