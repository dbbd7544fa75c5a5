package nodehealth

import (
	"context"

	"github.com/skein-dev/skein/agent/leader/verdict"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// verify probes a node from this node and from the helper nodes in parallel, while confirming
// leadership with a quorum. It stops as soon as a probe finds the node alive.
func (c *Monitor) verify(ctx context.Context, v verdict.Verify) verdict.Probed {
	confirmCtx, cancelConfirm := context.WithTimeout(ctx, 2*verifyTimeout)
	defer cancelConfirm()
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	type answer struct {
		helper  string // empty for this node
		outcome verdict.Outcome
	}
	answers := make(chan answer, len(v.Helpers)+1)
	go func() { answers <- answer{"", toOutcome(c.Prober.ProbeSelf(ctx, v.Node, 0))} }()
	for _, helper := range v.Helpers {
		go func() {
			result, err := c.Prober.Probe(ctx, helper, v.Node, 0)
			if err != nil {
				result = skeinv1.ProbeResult_PROBE_RESULT_UNSPECIFIED
			}
			answers <- answer{helper, toOutcome(result)}
		}()
	}
	called := make(chan bool, 1)
	go func() { called <- c.Answers != nil && c.Answers(ctx, v.Node) }()
	confirmed := make(chan bool, 1)
	go func() { confirmed <- c.Consensus.Confirm(confirmCtx) == nil }()

	out := verdict.Probed{ID: v.ID, Helpers: map[string]verdict.Outcome{}}
	found := map[verdict.Outcome]bool{}
	for remaining := len(v.Helpers) + 1; remaining > 0; remaining-- {
		var a answer
		select {
		case a = <-answers:
		case <-ctx.Done():
			remaining = 1 // outstanding probes count as unknown
			continue
		}
		if a.helper == "" {
			out.Self = a.outcome
		} else {
			out.Helpers[a.helper] = a.outcome
		}

		found[a.outcome] = true
		if a.outcome == verdict.Alive {
			break
		}
	}
	if found[verdict.AgentGone] && !found[verdict.Alive] { // the agent may be running, with only UDP blocked
		out.Called = <-called
	}
	cancel()
	out.Confirmed = <-confirmed
	return out
}

func toOutcome(r skeinv1.ProbeResult) verdict.Outcome {
	switch r {
	case skeinv1.ProbeResult_PROBE_RESULT_ALIVE:
		return verdict.Alive
	case skeinv1.ProbeResult_PROBE_RESULT_AGENT_GONE:
		return verdict.AgentGone
	case skeinv1.ProbeResult_PROBE_RESULT_SILENT:
		return verdict.Silent
	default:
		return verdict.Unknown
	}
}
