package mirror

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// Intervals between reports without a change. Reports carry the progress of resyncs, and a new
// leader needs one from every node.
const (
	reportInterval = 2 * time.Second
	idleInterval   = 30 * time.Second
)

// electionTime is how long reports may fail without a warning, as they do while the leader changes.
const electionTime = 10 * time.Second

// sendReports reports the copies to the leader until ctx is done.
func (s *Supervisor) sendReports(ctx context.Context) {
	for lastErr, lastSuccess := "", time.Now(); ; {
		active, err := s.sendReport(ctx)
		if err == nil {
			lastErr = ""
			lastSuccess = time.Now()
		} else if active && err.Error() != lastErr && ctx.Err() == nil && time.Since(lastSuccess) > electionTime {
			lastErr = err.Error()
			s.log.Warn("cannot report mirrored volumes", "err", err)
		}
		interval := idleInterval
		if active {
			interval = reportInterval
		}
		select {
		case <-ctx.Done():
			return
		case <-s.report.C():
		case <-time.After(interval):
		}
	}
}

// sendReport sends one report, and removes the copies that the leader no longer needs. It reports
// whether the node has any copies.
func (s *Supervisor) sendReport(ctx context.Context) (active bool, err error) {
	idle, scanErr := s.scan()
	copies, known := s.describe(idle)
	name, leader := s.cfg.Leader()
	active = len(copies) > 0
	if !known || name == "" {
		return active, scanErr
	}
	req := &skeinv1.ReportMirrorsRequest{}
	for _, c := range copies {
		req.Copies = append(req.Copies, c.Message())
	}
	ctx, cancel := context.WithTimeout(ctx, reportInterval)
	defer cancel()
	res, err := leader.ReportMirrors(ctx, req)
	for _, id := range res.GetUnneeded() {
		s.starting.Lock() // the volume may be assigned again
		s.mu.Lock()
		_, assigned := s.assigned[id]
		s.mu.Unlock()
		if meta, ok := idle[id]; ok && !assigned {
			err = cmp.Or(err, s.discard(id, meta))
		}
		s.starting.Unlock()
	}
	return active, cmp.Or(scanErr, err)
}

// describe returns the reports on all copies. known is false if the running copies are unknown.
func (s *Supervisor) describe(idle map[string]mirror.Meta) (copies []storage.MirrorCopy, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := map[string]storage.MirrorCopy{}
	for id, meta := range idle {
		all[id] = storage.MirrorCopy{Image: meta.Image, Status: mirrorstate.Status{Record: meta.Record, Blank: meta.Blank, Partial: meta.Partial}}
	}
	for id, problem := range s.problems {
		all[id] = storage.MirrorCopy{Status: mirrorstate.Status{Failed: true, Problem: problem}}
	}
	for id, status := range s.copies {
		c := storage.MirrorCopy{Status: status, Image: status.Record.On(s.cfg.Name).Image}
		if m := s.mounts[id]; m != nil {
			c.Released = m.released
			c.Problem = cmp.Or(c.Problem, m.problem)
		}
		if conversion := s.conversions[id]; conversion != nil {
			c.Conversion = conversion.progress
		}
		all[id] = c
	}
	for _, id := range slices.Sorted(maps.Keys(all)) {
		c := all[id]
		c.Volume = id
		c.Image = cmp.Or(c.Image, s.assigned[id].Record.On(s.cfg.Name).Image)
		copies = append(copies, c)
	}
	return copies, s.copies != nil && s.assigned != nil
}
