package imagegc

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skein-dev/skein/runtime/image"
)

// A Request says which images a person wants gone from this node.
type Request struct {
	References []string        // these names alone; empty: all that is not kept
	Keep       map[string]bool // references and digests that somebody in the cluster needs
	All        bool            // also what could not be had again
	OlderThan  time.Duration   // unused for so long
	DryRun     bool
}

// GiveUp takes images away, or only says which, and returns them.
func (c *Collector) GiveUp(ctx context.Context, g Request) ([]image.Image, error) {
	if c.cfg.Holdings == nil {
		return nil, nil
	}
	held, err := c.cfg.Holdings.Held(ctx)
	if err != nil {
		return nil, err
	}
	used, err := c.cfg.InUse(ctx)
	if err != nil {
		return nil, err
	}
	var gone []image.Image
	for _, img := range held {
		if img.References = g.names(img, used, c.cfg.Now()); len(img.References) == 0 {
			continue
		}
		if len(g.References) == 0 && !g.All && c.cfg.Holdings.Keeps(ctx, img.Digest) {
			continue
		}
		gone = append(gone, img)
		if !g.DryRun {
			err = errors.Join(err, c.cfg.Holdings.Forget(ctx, img))
		}
	}
	if !g.DryRun && len(gone) > 0 {
		err = errors.Join(err, c.cfg.Collect(ctx))
	}
	return gone, err
}

// names picks those names of an image that go.
func (g Request) names(img image.Image, used map[string]bool, now time.Time) []string {
	if len(g.References) > 0 {
		return slices.DeleteFunc(slices.Clone(img.References), func(ref string) bool { return !slices.Contains(g.References, ref) })
	}
	if now.Sub(img.Used) < g.OlderThan || used[img.Digest] || g.Keep[img.Digest] {
		return nil
	}
	for _, ref := range img.References {
		if g.Keep[ref] || used[ref] {
			return nil
		}
	}
	return img.References
}
