// Package imagegc gives up the images of a node that nothing needs: in time, when the disk is
// full, and when a person asks.
package imagegc

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/notify"
	"github.com/skein-dev/skein/runtime/image"
)

// A Policy says when images that nothing needs are given up. Zero fields take
// their defaults, which are the kubelet's.
type Policy struct {
	High   float64       // share of the disk in use from which on images go; 0.85
	Low    float64       // and until which; 0.80
	MaxAge time.Duration // for how long an image may be unused; 30 days, negative: for ever
	MinAge time.Duration // for how long one stays after its last use whatever happens; 2 min
}

func (r Policy) withDefaults() Policy {
	if r.High == 0 {
		r.High = 0.85
	}
	if r.Low == 0 {
		r.Low = min(0.80, r.High)
	}
	if r.MaxAge == 0 {
		r.MaxAge = 30 * 24 * time.Hour
	}
	if r.MinAge == 0 {
		r.MinAge = 2 * time.Minute
	}
	return r
}

// Holdings are the images of this machine, as far as their collection goes.
type Holdings interface {
	// Held lists the images that have a name here.
	Held(ctx context.Context) ([]image.Image, error)
	// Forget takes an image's names away. What no other image needs goes with the
	// next Collect.
	Forget(ctx context.Context, img image.Image) error
	// Keeps reports whether the image must stay on this node, such as one of the two copies of a
	// pushed image.
	Keeps(ctx context.Context, digest string) bool
	// DiskUsed is the share of the disk in use that images are on.
	DiskUsed() (float64, error)
}

// Config is what a Collector needs.
type Config struct {
	Policy   Policy
	Holdings Holdings // nil: no image is given up
	// Collect frees what no name and no root file system needs.
	Collect func(ctx context.Context) error
	// InUse lists the names and digests of images that Pods of this node need.
	InUse func(ctx context.Context) (map[string]bool, error)
	// Synced is closed once InUse knows the Pods of this node.
	Synced func() <-chan struct{}
	Now    func() time.Time
	// Event tells people of this node.
	Event  func(kind, reason, message string)
	Logger *slog.Logger
}

// A Collector gives up the images of one node.
type Collector struct {
	cfg     Config
	log     *slog.Logger
	cramped notify.Signal // an image did not fit
	failing string        // the reason that was told last, while it lasts
}

// New returns a Collector that does nothing yet.
func New(cfg Config) *Collector {
	cfg.Policy = cfg.Policy.withDefaults()
	return &Collector{cfg: cfg, log: cfg.Logger, cramped: notify.New()}
}

const (
	reclaimEvery = time.Minute
	// freedWithin is how long the file system may take to give space back.
	freedWithin = 3 * time.Second
)

// Run gives up images until ctx ends.
func (c *Collector) Run(ctx context.Context) error {
	if c.cfg.Holdings == nil {
		return nil
	}
	select {
	case <-ctx.Done():
		return nil
	case <-c.cfg.Synced(): // before that no Pod of this node is known
	}
	again := time.NewTicker(reclaimEvery)
	defer again.Stop()
	for {
		force := false
		select {
		case <-ctx.Done():
			return nil
		case <-again.C:
		case <-c.cramped:
			force = true
		}
		if err := c.once(ctx, force); err != nil && ctx.Err() == nil {
			c.log.Warn("cannot give up images", "err", err)
			c.fail("ImageGCFailed", "cannot remove images that nothing needs: "+err.Error())
		}
	}
}

// Soon makes room for an image that did not fit.
func (c *Collector) Soon() {
	c.cramped.Notify()
}

// once gives up what is old, and then what was used least recently, until
// the disk is no longer too full: at least one image if it is forced to.
func (c *Collector) once(ctx context.Context, force bool) error {
	used, err := c.cfg.InUse(ctx)
	if err != nil {
		return err
	}
	keeps := func(digest string) bool { return c.cfg.Holdings.Keeps(ctx, digest) }
	full := false
	round := round{forced: force}
	defer func() { c.tell(&round) }()
	for {
		share, err := c.cfg.Holdings.DiskUsed()
		if err != nil {
			return err
		}
		round.see(share)
		full = share >= c.cfg.Policy.High || full && share > c.cfg.Policy.Low
		held, err := c.cfg.Holdings.Held(ctx)
		if err != nil {
			return err
		}
		gone, ok := nextToGo(held, used, keeps, full || force, c.cfg.Policy, c.cfg.Now())
		if !ok {
			if full {
				c.log.Warn("the disk is full, and no image is left to give up", "used", fmt.Sprintf("%.1f%%", 100*share))
				c.fail("FreeDiskSpaceFailed", fmt.Sprintf("more than %.0f %% of the disk is in use, and no image is left that nothing needs", 100*c.cfg.Policy.Low))
			} else {
				c.failing = ""
			}
			return nil
		}
		force = false
		if err := c.cfg.Holdings.Forget(ctx, gone); err != nil {
			return err
		}
		if err := c.cfg.Collect(ctx); err != nil {
			return err
		}
		round.gone = append(round.gone, gone)
		c.log.Info("image given up", "image", gone.References, "bytes", gone.Size, "unused", c.cfg.Now().Sub(gone.Used).Round(time.Minute).String())
		c.awaitFreed(ctx, share)
	}
}

// awaitFreed waits until the disk is less full than before, for a moment at most.
func (c *Collector) awaitFreed(ctx context.Context, before float64) {
	for wait := 50 * time.Millisecond; wait < freedWithin; wait *= 2 {
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
		if now, err := c.cfg.Holdings.DiskUsed(); err != nil || now < before {
			return
		}
	}
}

// nextToGo picks the image that is given up next, the one that was used least
// recently: of those that are too old, or of all where the disk is full.
func nextToGo(held []image.Image, used map[string]bool, keeps func(digest string) bool, full bool, r Policy, now time.Time) (image.Image, bool) {
	held = slices.Clone(held)
	slices.SortStableFunc(held, func(a, b image.Image) int { return a.Used.Compare(b.Used) })
	for _, img := range held {
		age := now.Sub(img.Used)
		named := slices.ContainsFunc(img.References, func(ref string) bool { return used[ref] })
		switch {
		case named || used[img.Digest] || age < r.MinAge:
		case !full && (r.MaxAge < 0 || age < r.MaxAge):
		case keeps(img.Digest):
		default:
			return img, true
		}
	}
	return image.Image{}, false
}
