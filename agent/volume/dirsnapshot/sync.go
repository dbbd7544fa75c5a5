package dirsnapshot

import (
	"context"
	"slices"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	// keepUnlisted is how long a snapshot remains that the leader does not list.
	keepUnlisted = 7 * 24 * time.Hour
	// keepUnwanted is how long a base remains that the leader does not request.
	keepUnwanted = 24 * time.Hour
	// maxRequestAge is how much older than a revert a request can be that arrives after it.
	maxRequestAge = 10 * time.Second
)

// Sync records what the store should have, and returns what it has.
func (s *Service) Sync(_ context.Context, req *skeinv1.SyncDirectoriesRequest) (*skeinv1.SyncDirectoriesResponse, error) {
	defer s.notify()
	wanted := s.setWanted(req.GetBases())

	now := s.cfg.Now()
	err := s.records.update(func(c *catalog) {
		for _, r := range c.Reverts {
			r.Unlisted = !slices.Contains(req.GetReverts(), r.Request)
			r.Listed = r.Listed || !r.Unlisted
		}
	})
	if err != nil {
		return nil, err
	}
	if err := s.abandonUnlisted(req.GetFailedReverts(), now); err != nil {
		return nil, err
	}

	err = s.records.update(func(c *catalog) {
		c.removeSnapshots(func(taken *snapshot) bool { return slices.Contains(req.GetDelete(), taken.ID) && !c.isProtected(taken) })
		for _, taken := range c.Snapshots {
			setUnlisted(&taken.Unlisted, slices.Contains(req.GetKeep(), taken.ID), now)
			taken.Pinned = taken.Pinned || slices.Contains(req.GetPinned(), taken.ID)
		}
		for key, t := range c.Trees {
			setUnlisted(&t.Unlisted, wanted[key], now)
		}
	})
	if err != nil {
		return nil, err
	}
	return s.report(req), nil
}

func setUnlisted(since *time.Time, isListed bool, now time.Time) {
	if isListed {
		*since = time.Time{}
	} else if since.IsZero() {
		*since = now
	}
}

// abandonUnlisted spares the reverts that a request is working on. No request starts meanwhile.
func (s *Service) abandonUnlisted(failed []string, now time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	return s.abandon(func(r *revert) bool {
		isKnown := r.Listed || slices.Contains(failed, r.Request)
		mayBeNewer := !isKnown && now.Sub(r.Since).Abs() < maxRequestAge
		return r.Unlisted && !mayBeNewer && s.requests[r.Namespace] == 0
	})
}

func (s *Service) report(req *skeinv1.SyncDirectoriesRequest) *skeinv1.SyncDirectoriesResponse {
	res := &skeinv1.SyncDirectoriesResponse{}
	res.Bases, res.Busy = s.describeBases(req.GetBases())

	c := s.records.read()
	for _, taken := range c.Snapshots {
		stored := &skeinv1.StoredDirectorySnapshot{Id: taken.ID, Loss: taken.Loss}
		for _, m := range taken.Members {
			if m.isSaved() {
				stored.Directories = append(stored.Directories, m.Name)
			}
		}
		res.Snapshots = append(res.Snapshots, stored)
		res.Busy = res.Busy || slices.Contains(req.GetDelete(), taken.ID)
	}

	for _, r := range c.Reverts {
		res.Busy = res.Busy || r.Unlisted && !r.isWriting()
	}
	for _, t := range c.Trees {
		res.Busy = res.Busy || t.Verified.IsZero()
	}
	return res
}

// isOver reports whether a period has passed since a time, unless that is zero.
func (s *Service) isOver(since time.Time, period time.Duration) bool {
	return !since.IsZero() && s.cfg.Now().Sub(since) >= period
}

// expire removes the snapshots that the leader has not listed for long enough.
func (s *Service) expire() error {
	isExpired := func(c *catalog) func(*snapshot) bool {
		return func(taken *snapshot) bool { return s.isOver(taken.Unlisted, keepUnlisted) && !c.isProtected(taken) }
	}

	c := s.records.read()
	if !slices.ContainsFunc(c.Snapshots, isExpired(c)) {
		return nil
	}
	return s.records.update(func(c *catalog) { c.removeSnapshots(isExpired(c)) })
}
