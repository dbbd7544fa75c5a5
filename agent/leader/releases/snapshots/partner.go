package snapshots

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
)

// partnerPoll is the delay between two checks of a partner's snapshot.
const partnerPoll = 50 * time.Millisecond

// A partner is a directories.Partner for one attempt at the snapshot of a release's mirrored volumes.
type partner struct {
	volumes Volumes
	request storage.ReleaseSnapshotRequest

	cut    string // the ID of the snapshot; empty if no volume has data
	claims []storage.ReleaseClaim
}

// poll advances the request until done accepts the entry that the mirrored claims share. That is nil if there
// are none.
func (p *partner) poll(ctx context.Context, done func(*storage.ReleaseClaim) bool) (err error) {
	for {
		p.claims, err = p.volumes.SnapshotForRelease(ctx, p.request)
		if err != nil {
			return err
		}

		var mirrored *storage.ReleaseClaim
		i := slices.IndexFunc(p.claims, func(c storage.ReleaseClaim) bool {
			return c.State != storage.ClaimEmpty && c.State != storage.ClaimNotMirrored
		})
		if i >= 0 {
			mirrored = &p.claims[i]
		}
		if mirrored != nil && mirrored.State == storage.ClaimFailed {
			return fmt.Errorf("persistentvolumeclaim/%s cannot have one at the same instant: %s", mirrored.Claim, mirrored.Problem)
		}
		if done(mirrored) {
			return nil
		}

		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(partnerPoll):
		}
	}
}

// Prepare implements directories.Partner.
func (p *partner) Prepare(ctx context.Context) error {
	err := p.poll(ctx, func(c *storage.ReleaseClaim) bool {
		if c != nil {
			p.cut = c.Snapshot
		}
		return c == nil || p.cut != ""
	})
	if err != nil {
		return err
	}

	p.request.Final = true // another attempt would have another instant
	return p.join(ctx, storage.CutPrepared)
}

// Pause implements directories.Partner.
func (p *partner) Pause(ctx context.Context) error {
	if err := p.join(ctx, storage.CutFlushed); err != nil {
		return err
	}
	return p.join(ctx, storage.CutPaused)
}

// Finish implements directories.Partner.
func (p *partner) Finish(ctx context.Context) error {
	var taken string
	err := p.poll(ctx, func(c *storage.ReleaseClaim) bool {
		if c != nil {
			taken = c.Snapshot
		}
		return c == nil || c.State == storage.ClaimSaved || taken != p.cut
	})
	if err == nil && taken != p.cut {
		return fmt.Errorf("the mirrored volumes of namespace %s have changed during their snapshot", p.request.Namespace)
	}
	return err
}

func (p *partner) join(ctx context.Context, stage storage.CutStage) error {
	if p.cut == "" {
		return nil
	}
	if err := p.volumes.JoinCut(ctx, storage.CutPartner, p.cut, stage); err != nil {
		return fmt.Errorf("wait for the mirrored volumes: %w", err)
	}
	return nil
}
