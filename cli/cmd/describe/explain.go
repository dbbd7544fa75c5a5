package describe

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewExplainCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "explain",
		Category:  cmdutil.GroupSee,
		Usage:     "explain the state of an object, or the fields of a kind",
		ArgsUsage: "KIND/NAME… | KIND[.FIELD…]",
		UsageText: `skein explain pod/web-1               why there, why it waits, restarts, was moved, was slow to start
skein explain deploy/web              why it was rolled back, or does not get on
skein explain svc/web                 why nobody answers there
skein explain pvc/data                why it has no volume, or where its copies are
skein explain node/n2                 why it is not ready, or takes no Pods
skein explain deploy/web -o json      the same for a program
skein explain pod.spec.containers     what its fields mean, and which of them are supported`,
		Description: "Of Pods, workloads, Services, claims, autoscalers and nodes it explains the state. The newest finding comes first. The answer is based on records of the cluster and its nodes, so it is available hours later and after a change of leader. " +
			"For a Pod that was lost with its node, the replacement is explained.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "`FORMAT` json, of an object"},
			&cli.BoolFlag{Name: "recursive", Usage: "of a kind: the names of all fields below"},
		},
		Action: s.Action(runExplain),
	}
}

func runExplain(s *cmdutil.Session, c *cli.Context) error {
	if !c.Args().Present() {
		return clierr.MissingArg(c, "a kind and a name")
	}
	asJSON := c.String("output") == "json"
	if c.String("output") != "" && !asJSON {
		return clierr.Usage("", "there is no output format %q here: want json", c.String("output"))
	}
	cluster, err := target.ConnectFor(s, c, c.Args().Slice())
	if err != nil {
		return err
	}
	refs, err := resource.ParseRefs(c.Args().Slice(), cluster.Namespace)
	if err != nil {
		return err
	}
	if kind, _, fields := strings.Cut(refs[0].GetKind(), "."); len(refs) == 1 && refs[0].GetName() == "" && (fields || len(resource.LookupKind(kind).Names) > 1) {
		answer, err := cluster.ExplainFields(c.Context, &skeinv1.ExplainFieldsRequest{Path: c.Args().First(), Recursive: c.Bool("recursive")})
		if err == nil {
			s.PrintText(answer)
		}
		return err
	}
	var failures []error
	for i, ref := range refs {
		if ref.GetName() == "" {
			return resource.MissingNameError(cluster, c, ref.GetKind())
		}
		answer, err := cluster.Explain(c.Context, &skeinv1.ExplainRequest{Object: ref, Json: asJSON})
		if err != nil {
			failures = append(failures, err)
			continue
		}
		if asJSON {
			s.WarnStale(answer.GetAgeMs(), answer.GetNote())
			if _, err := s.Stdout.Write(textutil.EnsureNewline(answer.GetJson())); err != nil {
				return err
			}
			continue
		}
		if i > 0 {
			fmt.Fprintln(s.Stdout)
		}
		answer.Text = s.WithNamespace(ref.GetNamespace(), answer.GetText())
		s.PrintText(answer)
	}
	return clierr.Join(failures)
}
