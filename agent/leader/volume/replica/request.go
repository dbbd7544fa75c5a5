package replica

import (
	"context"
	"fmt"
	"time"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

// A requestFunc applies a user's request to a volume and its move group. It runs again, on a new
// pass, if the transaction conflicts. If it returns an error, nothing is committed.
type requestFunc func(p *pass, v *volume, g *group) error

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
	v, err := p.volumeOfClaim(claim)
	if err != nil {
		return err
	}

	if err := apply(p, v, p.moveGroup(v)); err != nil {
		return err
	}

	if err := p.write(); err != nil {
		return err
	}
	if err := p.commit(ctx); err != nil {
		return err
	}
	c.queue.Add(controller.Everything)
	return nil
}

// volumeOfClaim returns the volume that a claim is bound to, or an error for the user.
func (p *pass) volumeOfClaim(claim state.Key) (*volume, error) {
	for _, v := range p.volumes {
		if v.claim != nil && object.KeyOf(v.claim) == claim {
			return v, nil
		}
	}

	if _, exists := p.term.Store.Get(claim); !exists {
		return nil, store.NotFoundError(*object.KindsByName[claim.Kind], claim.Namespace, claim.Name)
	}
	return nil, refuse("", "persistentvolumeclaim %s/%s has no built-in volume on a node",
		claim.Namespace, claim.Name)
}

// refuse returns the error for a request that cannot be carried out. hint may be empty.
func refuse(hint, format string, args ...any) error {
	return &store.Error{
		Reason:  store.Refused,
		Hint:    hint,
		Message: fmt.Sprintf(format, args...) + "; nothing was changed",
	}
}

// formatTime formats a time for a message.
func formatTime(t time.Time) string { return t.UTC().Format(time.DateTime) + " UTC" }
