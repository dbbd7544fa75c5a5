package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func failoverCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "failover", ArgsUsage: "[NODE…]", Usage: "predict what would happen if a node failed now",
		Description: "For each node, it shows whether the cluster keeps its quorum, which workloads continue, move or wait, " +
			"whether a provider can move its addresses, and how much data is at risk. It covers all namespaces and changes nothing.",
		UsageText: `skein doctor failover
skein doctor failover n2  also list the workloads that continue
skein doctor failover -o json
skein doctor failover && echo ok  the exit code is 1 if there are problems`,
		Flags:  []cli.Flag{&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: json"}},
		Action: s.Action(doctorFailover),
	}
}

func doctorFailover(s *cmdutil.Session, c *cli.Context) error {
	format := c.String("output")
	if format != "" && format != "json" {
		return clierr.Usage("", "unsupported output format %q: use json", format)
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	req := &skeinv1.PredictFailoverRequest{}
	for _, arg := range c.Args().Slice() {
		req.Nodes = append(req.Nodes, strings.TrimPrefix(arg, "node/"))
	}
	resp, err := cluster.PredictFailover(c.Context, req)
	if err != nil {
		return err
	}
	if format == "json" {
		err = output.PrintMessage(s.Stdout, resp)
	} else {
		for i, n := range resp.GetNodes() {
			if i > 0 {
				fmt.Fprintln(s.Stdout)
			}
			printFindings(s, n, findings(n, c.Args().Present()))
		}
	}
	return cmp.Or(err, verdict(resp))
}

func verdict(resp *skeinv1.PredictFailoverResponse) error {
	var nodes []string
	for _, n := range resp.GetNodes() {
		if n.GetProblems() > 0 {
			nodes = append(nodes, n.GetNode())
		}
	}
	if len(nodes) == 0 {
		return nil
	}
	return clierr.Failed("", "the cluster would not fully recover by itself from the failure of %s", list(nodes, " or "))
}

// A finding is one effect of a failure.
type finding struct {
	rank             int // 0 for a problem, 1 for a warning, 2 for good news
	label, text, fix string
}

func name(ref *skeinv1.ObjectRef) string {
	return strings.Replace(ref.GetKind(), "persistentvolumeclaim", "claim", 1) + " " + ref.GetNamespace() + "/" + ref.GetName()
}

// findings returns the effects of a node's failure, worst first. Unless verbose is set, the good
// news takes one line for the workloads and one for the volumes.
func findings(n *skeinv1.NodeFailover, verbose bool) (out []finding) {
	if q := n.GetQuorum(); !q.GetKept() {
		out = append(out, finding{0, "no quorum", q.GetSummary(), q.GetFix()})
	}
	for _, a := range n.GetAddresses() {
		f := finding{1, "interrupted", "address " + a.GetAddress() + ": " + a.GetSummary(), a.GetFix()}
		if a.GetProblem() {
			f.rank = 0
			f.label = "down"
		}
		out = append(out, f)
	}
	var continuing, safe []string
	for _, w := range n.GetWorkloads() {
		f := finding{1, w.GetOutcome(), name(w.GetObject()) + ": " + w.GetSummary(), w.GetFix()}
		degraded := slices.ContainsFunc(w.GetPods(), func(p *skeinv1.PodFailover) bool { return p.GetCause() != "" || p.GetPreemptedBy() != "" })
		switch {
		case w.GetProblem():
			f.rank = 0
		case w.GetOutcome() != "continues" || degraded:
		case verbose:
			f.rank = 2
		default:
			continuing = append(continuing, w.GetObject().GetNamespace()+"/"+w.GetObject().GetName())
			continue
		}
		out = append(out, f)
	}
	for _, v := range n.GetVolumes() {
		f := finding{1, "data at risk", name(v.GetClaim()) + ": " + v.GetSummary(), v.GetFix()}
		switch {
		case v.GetProblem():
			f.rank = 0
		case v.GetLoss() != "none":
		case verbose:
			f.rank = 2
			f.label = "data safe"
		default:
			safe = append(safe, v.GetClaim().GetNamespace()+"/"+v.GetClaim().GetName())
			continue
		}
		out = append(out, f)
	}
	if len(continuing) > 0 {
		out = append(out, finding{2, "continues", list(continuing, " and "), ""})
	}
	if len(safe) > 0 {
		out = append(out, finding{2, "data safe", list(safe, " and "), ""})
	}
	if q := n.GetQuorum(); q.GetKept() {
		out = append(out, finding{2, "quorum kept", q.GetSummary(), ""})
	}
	slices.SortStableFunc(out, func(a, b finding) int { return cmp.Compare(a.rank, b.rank) })
	return out
}

// list joins a few names, and counts the others.
func list(names []string, conjunction string) string {
	const limit = 6
	if more := len(names) - limit; more > 1 {
		names = append(names[:limit:limit], fmt.Sprint(more, " others"))
	}
	last := len(names) - 1
	if last == 0 {
		return names[0]
	}
	return strings.Join(names[:last], ", ") + conjunction + names[last]
}

func printFindings(s *cmdutil.Session, n *skeinv1.NodeFailover, all []finding) {
	result := fmt.Sprint(n.GetProblems(), " problems")
	switch n.GetProblems() {
	case 0:
		result = "no problems"
	case 1:
		result = "1 problem"
	}
	fmt.Fprintf(s.Text(), "If %s fails: %s\n", textutil.Sanitize(n.GetNode()), result)
	shown := map[string]bool{"": true}
	for _, f := range all {
		fmt.Fprintf(s.Text(), "  %-12s  %s\n", textutil.Sanitize(f.label), textutil.Sanitize(s.Qualify(f.text)))
		if !shown[f.fix] { // a command is never wrapped
			fmt.Fprintf(s.Stdout, "  %-12s  fix: %s\n", "", textutil.Sanitize(s.QualifyHint(f.fix)))
		}
		shown[f.fix] = true
	}
}
