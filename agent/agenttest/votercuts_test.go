package agenttest

import (
	"fmt"
	"testing"
	"time"
)

// The leader loses power at each step of a change of voters, at once or when the step has reached
// only the spare.
func TestLeaderIsCutAtEachStepOfVoterChange(t *testing.T) {
	t.Parallel()
	var cuts []voterCut
	for _, why := range []departure{losesPower, isLabeled, isRemoved} {
		for step := 1; step <= replacementSteps; step++ {
			cuts = append(cuts,
				voterCut{departure: why, step: step},
				voterCut{departure: why, step: step, delay: 5 * time.Millisecond, lag: 10 * time.Millisecond},
			)
		}
	}

	for _, cut := range cuts {
		t.Run(fmt.Sprintf("%s/step=%d/lag=%s", cut.departure, cut.step, cut.lag), func(t *testing.T) {
			t.Parallel()
			inCluster(t, 4, func(c *Cluster) { c.cutDuringVoterChange(cut) })
		})
	}
}
