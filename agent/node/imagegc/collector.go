// Package imagegc deletes a node's unused images: when they expire, when the disk is full, and on
// request.
package imagegc

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/runtime/image"
)

// Policy determines when unused images are deleted. Zero fields use the kubelet's defaults.
type Policy struct {
	High   float64       // disk usage fraction at which deletion starts; default 0.85
	Low    float64       // disk usage fraction at which deletion stops; default 0.80
	MaxAge time.Duration // delete images unused for this long; default 30 days, never if negative
	MinAge time.Duration // always keep an image this long after its last use; default 2 minutes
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

// ImageStore is the node's image store, as needed for garbage collection.
type ImageStore interface {
	// Held lists the named images on this node.
	Held(ctx context.Context) ([]image.Image, error)
	// Forget removes an image's names. The next Collect frees the content that no other image uses.
	Forget(ctx context.Context, img image.Image) error
	// Keeps reports whether the image must stay on this node, for example because this node holds
	// one of the two copies of a pushed image.
	Keeps(ctx context.Context, digest string) bool
	// DiskUsed returns the used fraction of the disk that stores the images.
	DiskUsed() (float64, error)
}

// Config configures a Collector.
type Config struct {
	Policy     Policy
	ImageStore ImageStore // if nil, images are never deleted
	// Collect frees content that no image name or root file system references.
	Collect func(ctx context.Context) error
	// InUse returns the names and digests of the images that this node's Pods need.
	InUse func(ctx context.Context) (map[string]bool, error)
	// Synced returns a channel that is closed once InUse covers all of this node's Pods.
	Synced func() <-chan struct{}
	Now    func() time.Time
	// Event records an Event about this node.
	Event  func(kind, reason, message string)
	Logger *slog.Logger
}

// Collector deletes the unused images of one node.
type Collector struct {
	cfg     Config
	log     *slog.Logger
	trigger notify.Signal // a pull ran out of space
	failing string        // reason of the ongoing failure, which was already reported

	keptUntil sync.Map // a time.Time by digest; see Keep
}

// New returns a Collector. Call Run to start it.
func New(cfg Config) *Collector {
	cfg.Policy = cfg.Policy.withDefaults()
	return &Collector{cfg: cfg, log: cfg.Logger, trigger: notify.New()}
}

const (
	collectInterval = time.Minute
	// freeTimeout is how long to wait for the file system to report freed space.
	freeTimeout = 3 * time.Second
)

// Run collects images until ctx is done.
func (c *Collector) Run(ctx context.Context) error {
	if c.cfg.ImageStore == nil {
		return nil
	}
	select {
	case <-ctx.Done():
		return nil
	case <-c.cfg.Synced(): // until then, all images would look unused
	}
	ticker := time.NewTicker(collectInterval)
	defer ticker.Stop()
	for {
		force := false
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		case <-c.trigger:
			force = true
		}
		if err := c.collect(ctx, force); err != nil && ctx.Err() == nil {
			c.log.Warn("image garbage collection failed", "err", err)
			c.fail("ImageGCFailed", "cannot remove unused images: "+err.Error())
		}
	}
}

// Trigger requests an immediate collection. It is called when a pull has run out of disk space.
func (c *Collector) Trigger() {
	c.trigger.Notify()
}

// collect deletes expired images, and then the least recently used ones until disk usage is low
// enough. With force, it deletes at least one image if it can.
func (c *Collector) collect(ctx context.Context, force bool) error {
	used, err := c.cfg.InUse(ctx)
	if err != nil {
		return err
	}
	c.expireKept()
	keeps := func(digest string) bool { return c.isKept(digest) || c.cfg.ImageStore.Keeps(ctx, digest) }
	full := false
	round := round{forced: force}
	defer func() { c.report(&round) }()
	for {
		usage, err := c.cfg.ImageStore.DiskUsed()
		if err != nil {
			return err
		}
		round.observe(usage)
		full = usage >= c.cfg.Policy.High || full && usage > c.cfg.Policy.Low
		images, err := c.cfg.ImageStore.Held(ctx)
		if err != nil {
			return err
		}
		victim, ok := nextVictim(images, used, keeps, full || force, c.cfg.Policy, c.cfg.Now())
		if !ok {
			if full {
				c.log.Warn("disk is full and no unused images remain", "used", fmt.Sprintf("%.1f%%", 100*usage))
				c.fail("FreeDiskSpaceFailed", fmt.Sprintf("disk usage is above %.0f%%, and there are no unused images to remove", 100*c.cfg.Policy.Low))
			} else {
				c.failing = ""
			}
			return nil
		}
		force = false
		if err := c.cfg.ImageStore.Forget(ctx, victim); err != nil {
			return err
		}
		if err := c.cfg.Collect(ctx); err != nil {
			return err
		}
		round.removed = append(round.removed, victim)
		c.log.Info("removed image", "image", victim.References, "bytes", victim.Size, "unused", c.cfg.Now().Sub(victim.Used).Round(time.Minute).String())
		c.awaitFreed(ctx, usage)
	}
}

// awaitFreed waits briefly for disk usage to drop below before.
func (c *Collector) awaitFreed(ctx context.Context, before float64) {
	for wait := 50 * time.Millisecond; wait < freeTimeout; wait *= 2 {
		select {
		case <-ctx.Done():
			return
		case <-time.After(wait):
		}
		if now, err := c.cfg.ImageStore.DiskUsed(); err != nil || now < before {
			return
		}
	}
}

// nextVictim returns the next image to delete. It picks the least recently used of the expired
// images or, if the disk is full, of all unused images.
func nextVictim(images []image.Image, used map[string]bool, keeps func(digest string) bool, full bool, r Policy, now time.Time) (image.Image, bool) {
	images = slices.Clone(images)
	slices.SortStableFunc(images, func(a, b image.Image) int { return a.Used.Compare(b.Used) })
	for _, img := range images {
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
