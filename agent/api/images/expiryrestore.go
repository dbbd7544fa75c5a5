package images

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
)

// A restore imports old tags, which then count as the most recent pushes and would make the newer
// tags expire. It therefore pauses expiry until it has restored the push times.

// maxPause ends the pause of a restore that is abandoned, or was a dry run.
const maxPause = 24 * time.Hour

// PauseExpiry keeps all images from expiring until ResumeExpiry is called for the same restore. Only
// this node knows of the pause, so each phase of a restore renews it.
func (s *Server) PauseExpiry(restore string) {
	s.expiry.mu.Lock()
	defer s.expiry.mu.Unlock()
	now := s.Cfg.Now()
	if !s.expiry.isPaused(now) {
		s.expiry.paused = map[string]time.Time{}
	}
	s.expiry.paused[restore] = now.Add(maxPause)
}

// ResumeExpiry ends the pause of a restore.
func (s *Server) ResumeExpiry(restore string) {
	s.expiry.mu.Lock()
	defer s.expiry.mu.Unlock()
	delete(s.expiry.paused, restore)
}

// isPaused drops the pauses that have ended, and reports whether any remain. The caller holds mu.
func (g *expiryGuard) isPaused(now time.Time) bool {
	maps.DeleteFunc(g.paused, func(_ string, end time.Time) bool { return !end.After(now) })
	return len(g.paused) > 0
}

// RestorePushTimes gives the tags that have the same image as in a backup their saved push times.
func (s *Server) RestorePushTimes(ctx context.Context, saved []*object.Image) error {
	s.expiry.mu.Lock()
	defer s.expiry.mu.Unlock()
	for _, img := range saved {
		live := object.ImageOf(s.Cfg.Consensus.Store(), img.Spec.Reference)
		if img.Spec.Registry || live == nil || live.Spec.Digest != img.Spec.Digest || pushedAt(live).Equal(pushedAt(img)) {
			continue
		}
		if err := s.annotate(ctx, img.Spec.Reference, func(live object.Object) { kind.SetJSONAnnotation(live, annotationPushed, pushedAt(img).UTC()) }); err != nil {
			return err
		}
	}
	return nil
}

// RestoreExpiryRules gives the repositories without a rule the one that they have in a backup. It
// skips a repository with images that are not in the backup, because the rule may have been removed
// to keep those.
func (s *Server) RestoreExpiryRules(ctx context.Context, saved []*object.Image) error {
	all, err := repositories(s.Cfg.Consensus.Store())
	if err != nil {
		return err
	}
	digests := map[string]bool{}
	rules := map[string]*expiryRule{}
	for _, img := range saved {
		digests[img.Spec.Digest] = true
		if rule := kind.JSONAnnotation[expiryRule](img, annotationExpiry); rule != nil {
			rules[repositoryOf(img.Spec.Reference)] = rule
		}
	}
	for name, rule := range rules {
		if all[name].rule() != nil || slices.ContainsFunc(all[name].tags, func(img *object.Image) bool { return !digests[img.Spec.Digest] }) {
			continue
		}
		if err := s.setRule(ctx, name, rule); err != nil {
			return err
		}
	}
	return nil
}
