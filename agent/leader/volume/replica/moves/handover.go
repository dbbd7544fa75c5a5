package moves

import (
	"fmt"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
)

// HandOverRefusal returns why a group cannot switch to the mirrors on a node now, or "".
func (m *Mover) HandOverRefusal(g *model.Group, to string) string {
	if t := m.View.TrialOf(g.Volumes...); t != nil {
		return t.Reason()
	}
	for _, v := range g.Volumes {
		switch {
		case v.Move != nil:
			return "the volume of " + v.ClaimName() + " is being moved or converted"
		case v.State.Reverting():
			return v.ClaimName() + " is being reverted"
		case !v.Ownership.Mirrored || v.CompleteReplicaOn(to) == nil:
			return fmt.Sprintf("%s has no mirror on %s that is in sync", v.ClaimName(), to)
		}
		if problem := m.Planner.CheckPrimary(v); problem != "" {
			return problem
		}
	}

	if refusal := m.Targets.MoveRefusal(g, to); refusal != "" {
		return refusal
	}
	return m.Pods.BudgetProblem(g.Volumes[0].ClaimRef().Namespace, g.LocalPods())
}
