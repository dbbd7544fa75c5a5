package replica

import (
	"context"
	"errors"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failover"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/refuse"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A requestFunc applies a user's request to a volume and its move group. It runs again, on a new
// pass, if the transaction conflicts. If it returns an error, nothing is committed.
type requestFunc func(p *pass, v *model.Volume, g *model.Group) error

// handleRequest applies a user's request to the volume of a claim, and commits the result.
func (c *Controller) handleRequest(ctx context.Context, claim state.Key, apply requestFunc) error {
	return c.term.Step(ctx, claim, func(ctx context.Context, _ state.Key) (time.Duration, error) {
		return 0, c.commitRequest(ctx, claim, apply)
	})
}

func (c *Controller) commitRequest(ctx context.Context, claim state.Key, apply requestFunc) error {
	release, err := c.term.TakeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()

	p, err := c.beginPass()
	if err != nil {
		return err
	}
	v, err := p.view.VolumeOfClaim(claim)
	if err != nil {
		return err
	}

	if err := apply(p, v, p.view.MoveGroup(v)); err != nil {
		return err
	}

	if err := p.write(); err != nil {
		return err
	}
	if err := p.txn.Commit(ctx); err != nil {
		return err
	}
	c.queue.Add(controller.Everything)
	return nil
}

// Convert starts converting a claim's volume, or cancels a conversion in the other direction. It
// does nothing if the volume already is, or is becoming, of that kind.
func (c *Controller) Convert(ctx context.Context, claim state.Key, to storage.Conversion) error {
	return c.handleRequest(ctx, claim, func(p *pass, v *model.Volume, g *model.Group) error {
		if t := p.view.TrialOf(g.Volumes...); t != nil { // even a stuck trial needs its snapshots
			return refuse.Errorf(t.Hint(), "%s", t.Reason())
		}
		return p.conversions.Request(v, g, to)
	})
}

// HandOver moves a claim's mirrored volume and its group to the mirrors on a node. Unlike Move, it
// copies no data and never waits: it stops the Pods now, or changes nothing and returns the reason
// in refusal.
func (c *Controller) HandOver(ctx context.Context, claim state.Key, to string) (refusal string, err error) {
	errRefused := errors.New("refused")
	err = c.handleRequest(ctx, claim, func(p *pass, _ *model.Volume, g *model.Group) error {
		refusal = p.moves.HandOverRefusal(g, to)
		if refusal != "" {
			return errRefused
		}

		p.moves.Start(g, storage.VolumeMove{To: to})
		return p.pods.StopForMove(g)
	})
	if errors.Is(err, errRefused) {
		return refusal, nil
	}
	return "", err
}

// Failover fails the volume of a claim over to its replica, together with the other volumes in its
// group. It returns a description of the data loss.
func (c *Controller) Failover(ctx context.Context, claim state.Key, consent failover.Consent) (summary string, err error) {
	err = c.handleRequest(ctx, claim, func(p *pass, v *model.Volume, g *model.Group) error {
		var err error
		summary, err = p.failover.Request(v, g, consent)
		return err
	})
	return summary, err
}

// Move starts moving a claim's volume and its group to another node, or to any suitable node if to
// is empty. It returns the target node.
func (c *Controller) Move(ctx context.Context, claim state.Key, to string) (string, error) {
	err := c.handleRequest(ctx, claim, func(p *pass, v *model.Volume, g *model.Group) error {
		if err := p.view.CheckNoTrial(g.Volumes...); err != nil {
			return err
		}
		target, err := p.moves.Request(v, g, to)
		if err != nil {
			return err
		}
		to = target
		return nil
	})
	return to, err
}

// FailoverRemains fails a claim's volume, and the volumes used with it, over to the quarantined
// data on a node that previously owned the volume. It returns a description of the data loss.
func (c *Controller) FailoverRemains(
	ctx context.Context,
	claim state.Key,
	node string,
	consent failover.Consent,
) (summary string, err error) {
	err = c.handleRequest(ctx, claim, func(p *pass, v *model.Volume, g *model.Group) error {
		var err error
		summary, err = p.failover.RequestRemains(v, g, node, consent)
		return err
	})
	return summary, err
}
