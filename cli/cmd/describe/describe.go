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
		Category:  cmdutil.GroupInspect,
		Usage:     "show the details and events of objects",
		ArgsUsage: "KIND[,KIND…] [NAME…] | KIND/NAME… | KIND[,KIND…] -l SELECTOR | -f FILE",
		UsageText: `skein describe pod web-1
skein describe deploy/web node/n1
skein describe pods             all Pods in the namespace
skein describe pods -l app=web  all Pods that match a selector
skein describe pod web          by name prefix, if no name matches exactly`,
		Flags: append(cmdutil.TargetFlags(),
			&cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "include all namespaces"},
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
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "a name cannot be used with -A or a selector")
	}
	var failures []error
	for i, ref := range refs {
		responses, err := describe(c.Context, cluster, ref)
		if err != nil {
			failures = append(failures, err)
			continue
		}
		for j, resp := range responses {
			if i+j > 0 {
				fmt.Fprintln(s.Stdout)
			}
			s.PrintText(resp)
		}
	}
	return clierr.Join(failures)
}

// describe describes the named object. If no object has that name, it describes the objects whose
// names start with it, because users know the name of a Deployment but not the names of its Pods.
func describe(ctx context.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef) ([]*skeinv1.TextResponse, error) {
	resp, describeErr := cluster.Describe(ctx, &skeinv1.DescribeRequest{Object: ref})
	if describeErr == nil {
		return []*skeinv1.TextResponse{resp}, nil
	}
	var connectErr *connect.Error
	if !errors.As(describeErr, &connectErr) || connectErr.Code() != connect.CodeNotFound {
		return nil, describeErr
	}
	list, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Format: skeinv1.Format_FORMAT_NAME})
	if err != nil {
		return nil, describeErr
	}
	var responses []*skeinv1.TextResponse
	for line := range strings.Lines(string(list.GetDocument())) {
		name := resource.TrimKind(strings.TrimSpace(line))
		if !strings.HasPrefix(name, ref.GetName()) {
			continue
		}
		resp, err := cluster.Describe(ctx, &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: name}})
		if err != nil {
			return nil, err
		}
		responses = append(responses, resp)
	}
	if len(responses) == 0 {
		return nil, describeErr
	}
	return responses, nil
}
