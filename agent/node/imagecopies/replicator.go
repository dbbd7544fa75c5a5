package imagecopies

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	// settleDelay is the delay between a change and the next sync. It batches changes, and gives a
	// push or a removal that is in progress time to finish.
	settleDelay = 2 * time.Second
	// A failed sync is retried after minBackoff, doubling up to maxBackoff.
	minBackoff = 5 * time.Second
	maxBackoff = 5 * time.Minute
	// A copy times out after minCopyTimeout plus the time needed to transfer the image at
	// minCopyRate (in bytes per second). The next attempt resumes the transfer.
	minCopyTimeout = time.Minute
	minCopyRate    = 1 << 20
	// maxAttempts limits the number of nodes that one call to Replicate tries.
	maxAttempts = 3
	// maxParallel limits the number of images that a sync copies concurrently.
	maxParallel = 2
	// gracePeriod is how long an image may have a single copy before Status reports a problem.
	gracePeriod = 30 * time.Second
)

// ErrNoCandidate is returned when no node could take another copy.
var ErrNoCandidate = errors.New("no other node is ready")

// Config is the configuration of a Replicator.
type Config struct {
	Store func() *state.Store
	// Copy makes a node fetch an image from sources, and returns when the copy is complete.
	Copy   func(ctx context.Context, node string, img object.ImageSpec, sources []string) error
	Logger *slog.Logger
}

// A Replicator creates missing copies of pushed images. It runs on the leader.
type Replicator struct {
	cfg Config

	mu     sync.Mutex
	single map[string]*singleCopy // by digest
}

// singleCopy is the state of an image that has one reachable copy.
type singleCopy struct {
	since    time.Time
	failures map[string]int // failed copies by target node
	lastErr  error
}

// NewReplicator returns a Replicator.
func NewReplicator(cfg Config) *Replicator {
	return &Replicator{cfg: cfg, single: map[string]*singleCopy{}}
}

// Run syncs after each change to a Node or an Image until ctx is done. No timer runs while every
// image has the desired number of copies.
func (r *Replicator) Run(ctx context.Context) error {
	watch := r.cfg.Store().Changed(state.Selector{Kind: object.KindNode}, state.Selector{Kind: object.KindImage})
	defer watch.Close()
	defer r.observe(&Inventory{}) // reset the state for the next leadership term
	backoff := minBackoff
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(settleDelay):
		}
		var retry <-chan time.Time
		if r.sync(ctx) {
			backoff = minBackoff
		} else {
			retry = time.After(backoff)
			backoff = min(2*backoff, maxBackoff)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-watch.C():
		case <-retry:
		}
	}
}

// sync copies each image that has a single copy. It returns false if the sync should be retried.
func (r *Replicator) sync(ctx context.Context) bool {
	inv, err := Read(r.cfg.Store())
	if err != nil {
		r.cfg.Logger.Error("cannot read pushed images", "err", err)
		return false
	}
	var failed atomic.Bool
	var group errgroup.Group
	group.SetLimit(maxParallel)
	for _, img := range r.observe(inv) {
		group.Go(func() error {
			err := r.Replicate(ctx, img.Digest, "")
			if err != nil && !errors.Is(err, ErrNoCandidate) && ctx.Err() == nil {
				r.cfg.Logger.Warn("cannot copy pushed image", "image", img.Reference, "err", err)
				failed.Store(true)
			}
			return nil
		})
	}
	_ = group.Wait() // errors are logged above
	return !failed.Load()
}

// observe returns the images that have a single reachable copy although another node could hold
// one, and records when each entered that state.
func (r *Replicator) observe(inv *Inventory) []object.ImageSpec {
	r.mu.Lock()
	defer r.mu.Unlock()
	var out []object.ImageSpec
	single := map[string]*singleCopy{}
	for _, img := range inv.Images {
		if up, _ := inv.Holders(img); len(up) == 1 && len(inv.candidates(img, up)) > 0 {
			out = append(out, img)
			single[img.Digest] = r.getOrCreateState(img.Digest)
		}
	}
	r.single = single
	return out
}

// getOrCreateState returns the state of an image, creating it if necessary. The caller must hold
// r.mu.
func (r *Replicator) getOrCreateState(digest string) *singleCopy {
	if r.single[digest] == nil {
		r.single[digest] = &singleCopy{since: time.Now(), failures: map[string]int{}}
	}
	return r.single[digest]
}

// Replicate creates a second copy of a pushed image that has only one. If source is not empty, it
// names a node that has the image, although the node's status may not list the image yet.
func (r *Replicator) Replicate(ctx context.Context, digest, source string) error {
	inv, err := Read(r.cfg.Store())
	if err != nil {
		return err
	}
	img, ok := inv.Image(digest)
	if !ok {
		return nil // the image was removed
	}
	holders, _ := inv.Holders(img)
	if source != "" && !slices.Contains(holders, source) {
		holders = append(holders, source)
	}
	if len(holders) == 0 {
		return errors.New("no ready node has the image")
	}
	if len(holders) >= min(Desired, len(inv.Nodes)) {
		return nil
	}
	r.mu.Lock()
	single := r.getOrCreateState(digest)
	failures := maps.Clone(single.failures)
	r.mu.Unlock()
	targets := inv.candidates(img, holders)
	slices.SortStableFunc(targets, func(a, b string) int { return failures[a] - failures[b] })

	err = ErrNoCandidate
	for _, node := range targets[:min(len(targets), maxAttempts)] {
		if err = r.copyTo(ctx, node, img, holders); err == nil {
			return nil
		}
		err = fmt.Errorf("copy to %s: %w", node, err)
		if ctx.Err() != nil {
			break
		}
		r.mu.Lock()
		single.failures[node]++
		single.lastErr = err
		r.mu.Unlock()
	}
	return err
}

// CopyTimeout returns the time that one copy of an image may take.
func CopyTimeout(img object.ImageSpec) time.Duration {
	size := img.Size * int64(max(1, len(img.Manifests)))
	return minCopyTimeout + time.Duration(size/minCopyRate)*time.Second
}

// copyTo copies an image to node. It gives up as soon as the node is marked down, because a
// connection to a node that has lost power reports no error.
func (r *Replicator) copyTo(ctx context.Context, node string, img object.ImageSpec, sources []string) error {
	ctx, cancel := context.WithTimeout(ctx, CopyTimeout(img))
	defer cancel()
	watch := r.cfg.Store().Changed(state.Selector{Kind: object.KindNode})
	defer watch.Close()
	done := make(chan error, 1)
	go func() { done <- r.cfg.Copy(ctx, node, img, sources) }()
	for isUp(r.cfg.Store(), node) {
		select {
		case err := <-done:
			return err
		case <-watch.C():
		}
	}
	cancel()
	if err := <-done; err == nil {
		return nil
	}
	return errors.New("the node went down")
}
