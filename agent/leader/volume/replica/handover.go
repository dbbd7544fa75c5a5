package replica

import (
	"context"
	"errors"
	"fmt"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// HandOver moves a claim's mirrored volume and its group to the mirrors on a node. Unlike Move, it
// copies no data and never waits: it stops the Pods now, or changes nothing and returns the reason
// in refusal.
func (c *Controller) HandOver(ctx context.Context, claim state.Key, to string) (refusal string, err error) {
	errRefused := errors.New("refused")
	err = c.handleRequest(ctx, claim, func(p *pass, _ *volume, g *group) error {
		refusal = p.handOverRefusal(g, to)
		if refusal != "" {
			return errRefused
		}

		p.startMove(g, storage.VolumeMove{To: to})
		return p.stopPods(g)
	})
	if errors.Is(err, errRefused) {
		return refusal, nil
	}
	return "", err
}

// handOverRefusal returns why a group cannot switch to the mirrors on a node now, or "".
func (p *pass) handOverRefusal(g *group, to string) string {
	if t := p.trialOf(g.volumes...); t != nil {
		return t.Reason()
	}
	for _, v := range g.volumes {
		switch {
		case v.move != nil:
			return "the volume of " + v.claimName() + " is being moved or converted"
		case v.state.Reverting():
			return v.claimName() + " is being reverted"
		case !v.ownership.Mirrored || v.completeReplicaOn(to) == nil:
			return fmt.Sprintf("%s has no mirror on %s that is in sync", v.claimName(), to)
		}
		if problem := p.checkPrimary(v); problem != "" {
			return problem
		}
	}

	if refusal := p.moveRefusal(g, to); refusal != "" {
		return refusal
	}
	return p.budgetProblem(g.volumes[0].claimRef().Namespace, g.localPods())
}
