// Package describe implements the describe, explain and status commands.
package describe

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "describe",
		Category:  cmdutil.GroupSee,
		Usage:     "show all details of objects, with their events",
		ArgsUsage: "KIND[,KIND…] [NAME…] | KIND/NAME… | KIND[,KIND…] -l SELECTOR | -f FILE",
		UsageText: `skein describe pod web-1
skein describe deploy/web node/n1
skein describe pods -l app=web        all that a selector finds; without one all of the namespace
skein describe pod web                no Pod is called so: those whose names begin so`,
		Flags: append(cmdutil.TargetFlags(),
			&cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "of all namespaces"},
		),
		Action: s.Action(runDescribe),
	}
}

func runDescribe(s *cmdutil.Session, c *cli.Context) error {
	manifest, err := target.ReadManifests(s, c)
	if err != nil {
		return err
	}
	if manifest == nil && !c.Args().Present() {
		return clierr.MissingArg(c, "a kind and a name")
	}
	cluster, err := target.ConnectFor(s, c, c.Args().Slice())
	if err != nil {
		return err
	}
	refs, err := target.Refs(s, c, manifest, cluster.Namespace)
	if err != nil {
		return err
	}
	if refs[0].GetName() == "" {
		if refs, err = resource.Find(cluster, c, refs); err != nil {
			return err
		}
		if len(refs) == 0 {
			fmt.Fprintln(s.Stderr, "nothing to describe")
			return nil
		}
	} else if c.String("selector") != "" || c.Bool("all-namespaces") {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "a name goes neither with -A nor with a selector")
	}
	var failures []error
	for i, ref := range refs {
		answers, err := describe(c.Context, cluster, ref)
		if err != nil {
			failures = append(failures, err)
			continue
		}
		for j, answer := range answers {
			if i+j > 0 {
				fmt.Fprintln(s.Stdout)
			}
			s.PrintText(answer)
		}
	}
	return clierr.Join(failures)
}

// describe tells of the object of a name, or where there is none, of those whose
// names begin so: people know their Deployment's name, not its Pods'.
func describe(ctx context.Context, t *client.Cluster, ref *skeinv1.ObjectRef) ([]*skeinv1.TextResponse, error) {
	answer, missing := t.Describe(ctx, &skeinv1.DescribeRequest{Object: ref})
	if missing == nil {
		return []*skeinv1.TextResponse{answer}, nil
	}
	var told *connect.Error
	if !errors.As(missing, &told) || told.Code() != connect.CodeNotFound {
		return nil, missing
	}
	list, err := t.Get(ctx, &skeinv1.GetRequest{Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Format: skeinv1.Format_FORMAT_NAME})
	if err != nil {
		return nil, missing
	}
	var answers []*skeinv1.TextResponse
	for line := range strings.Lines(string(list.GetDocument())) {
		name := resource.TrimKind(strings.TrimSpace(line))
		if !strings.HasPrefix(name, ref.GetName()) {
			continue
		}
		answer, err := t.Describe(ctx, &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: name}})
		if err != nil {
			return nil, err
		}
		answers = append(answers, answer)
	}
	if len(answers) == 0 {
		return nil, missing
	}
	return answers, nil
}
