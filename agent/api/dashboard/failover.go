package dashboard

import (
	"context"
	"math"
	"time"

	"github.com/skein-dev/skein/agent/auth/authz"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A forecast is the result of "skein doctor failover".
type forecast struct {
	At      time.Time
	Failure *failure
	Nodes   []nodeForecast
}

type nodeForecast struct {
	*skeinv1.NodeFailover
	Count    int // of the problems
	Findings []forecastFinding
}

type forecastFinding struct {
	Label, Name, Namespace, Link, Summary, Fix string
	Tone                                       tone
}

// failoverPage predicts once each time that the page is opened, because a prediction is expensive
// in a large cluster. Its data is nil until then.
func (s *server) failoverPage(ctx context.Context, v *view) (any, error) {
	if err := s.Backend.Authorize(ctx, authz.Action("get", authz.APIGroup, authz.ResourceStatus)); err != nil {
		return nil, err
	}
	v.Title = "Failover"
	req := &skeinv1.PredictFailoverRequest{Nodes: v.query["node"]}
	return cached(v, "failover", math.MaxInt64, func() *forecast {
		resp, err := s.placement.PredictFailover(ctx, req)
		out := &forecast{At: s.now(), Failure: s.failure(ctx, err)}
		for _, n := range resp.GetNodes() {
			out.Nodes = append(out.Nodes, nodeForecast{n, int(n.GetProblems()), forecastFindings(n)})
		}
		return out
	}), nil
}

// forecastFindings lists the effects of a node's failure, with the problems first.
func forecastFindings(n *skeinv1.NodeFailover) []forecastFinding {
	byTone := map[tone][]forecastFinding{}
	add := func(t tone, label string, ref *skeinv1.ObjectRef, summary, fix string) {
		byTone[t] = append(byTone[t], forecastFinding{
			Label: label, Name: ref.GetName(), Namespace: ref.GetNamespace(), Link: objectLink(ref.GetKind(), ref.GetNamespace(), ref.GetName()),
			Summary: summary, Fix: fix, Tone: t,
		})
	}
	if q := n.GetQuorum(); !q.GetKept() {
		add(bad, "No quorum", nil, q.GetSummary(), q.GetFix())
	}
	for _, a := range n.GetAddresses() {
		f := forecastFinding{Label: "Interrupted", Name: a.GetAddress(), Summary: a.GetSummary(), Fix: a.GetFix(), Tone: warning}
		if a.GetProblem() {
			f.Label = "Down"
			f.Tone = bad
		}
		byTone[f.Tone] = append(byTone[f.Tone], f)
	}
	for _, w := range n.GetWorkloads() {
		switch {
		case w.GetProblem():
			add(bad, "Down", w.GetObject(), w.GetSummary(), w.GetFix())
		case w.GetOutcome() == "continues":
			add(good, "Continues", w.GetObject(), w.GetSummary(), w.GetFix())
		case w.GetOutcome() == "interrupted":
			add(warning, "Interrupted", w.GetObject(), w.GetSummary(), w.GetFix())
		default:
			add(warning, "Down", w.GetObject(), w.GetSummary(), w.GetFix())
		}
	}
	for _, v := range n.GetVolumes() {
		t := warning
		if v.GetProblem() {
			t = bad
		} else if v.GetLoss() == "none" {
			t = good
		}
		add(t, "Volume", v.GetClaim(), v.GetSummary(), v.GetFix())
	}
	return append(append(byTone[bad], byTone[warning]...), byTone[good]...)
}
