package imagegc

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skein-dev/skein/runtime/image"
)

// Request selects the images that a user wants to delete from this node.
type Request struct {
	References []string        // only these names; if empty, all unused images
	Keep       map[string]bool // references and digests that are in use in the cluster
	All        bool            // include images that cannot be pulled again
	OlderThan  time.Duration   // minimum time since last use
	DryRun     bool
}

// Remove deletes the requested images and returns them. In a dry run, it returns the images without
// deleting them.
func (c *Collector) Remove(ctx context.Context, req Request) ([]image.Image, error) {
	if c.cfg.ImageStore == nil {
		return nil, nil
	}
	images, err := c.cfg.ImageStore.Held(ctx)
	if err != nil {
		return nil, err
	}
	used, err := c.cfg.InUse(ctx)
	if err != nil {
		return nil, err
	}
	var removed []image.Image
	for _, img := range images {
		img.References = req.names(img, used, c.cfg.Now())
		if len(img.References) == 0 {
			continue
		}
		if len(req.References) == 0 && !req.All && c.cfg.ImageStore.Keeps(ctx, img.Digest) {
			continue
		}
		removed = append(removed, img)
		if !req.DryRun {
			err = errors.Join(err, c.cfg.ImageStore.Forget(ctx, img))
		}
	}
	if !req.DryRun && len(removed) > 0 {
		err = errors.Join(err, c.cfg.Collect(ctx))
	}
	return removed, err
}

// names returns the names of img that the request deletes.
func (req Request) names(img image.Image, used map[string]bool, now time.Time) []string {
	if len(req.References) > 0 {
		return slices.DeleteFunc(slices.Clone(img.References), func(ref string) bool { return !slices.Contains(req.References, ref) })
	}
	if now.Sub(img.Used) < req.OlderThan || used[img.Digest] || req.Keep[img.Digest] {
		return nil
	}
	for _, ref := range img.References {
		if req.Keep[ref] || used[ref] {
			return nil
		}
	}
	return img.References
}
