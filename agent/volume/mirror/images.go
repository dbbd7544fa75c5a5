package mirror

import (
	"context"
	"maps"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
)

const (
	pullTimeout = 30 * time.Minute
	// Failed pulls are retried with a backoff between these limits.
	minPullBackoff = 5 * time.Second
	maxPullBackoff = 10 * time.Minute
)

// standbyImages returns the images of the Pods that may fail over to a node, as a map from
// reference to digest.
func standbyImages(assigned map[string]storage.NodeMirror, node string) map[string]string {
	images := map[string]string{}
	for _, entry := range assigned {
		if entry.Record.PrimaryNode() != node {
			maps.Copy(images, entry.Images)
		}
	}
	return images
}

// pullImages pulls the standby images until ctx is done, so that a failover waits for no registry.
func (s *Supervisor) pullImages(ctx context.Context) {
	var retry <-chan time.Time
	backoff := minPullBackoff
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.pull.C():
			backoff = minPullBackoff
		case <-retry:
			backoff = min(2*backoff, maxPullBackoff)
		}

		s.mu.Lock()
		images := standbyImages(s.assigned, s.cfg.Name)
		s.mu.Unlock()

		retry = nil
		for reference, digest := range images {
			pullCtx, cancel := context.WithTimeout(ctx, pullTimeout)
			err := s.cfg.PrepareImage(pullCtx, reference, digest)
			cancel()
			if err != nil && ctx.Err() == nil {
				s.log.Warn("cannot pull image for failover", "image", reference, "err", err)
				retry = time.After(backoff)
			}
		}
	}
}
