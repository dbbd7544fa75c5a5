package mirror

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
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
	var lastWarning string
	lastSuccess := time.Now()
	for {
		active, err := s.sendReport(ctx)
		if err == nil {
			lastWarning = ""
			lastSuccess = time.Now()
		} else if active && ctx.Err() == nil {
			persistent := time.Since(lastSuccess) > electionTime
			if persistent && err.Error() != lastWarning {
				lastWarning = err.Error()
				s.log.Warn("cannot report mirrored volumes", "err", err)
			}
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
	active = len(copies) > 0
	disk := s.measureDisk()
	s.noteDisk(disk)

	leaderName, leader := s.cfg.Leader()
	if !known || leaderName == "" {
		return active, scanErr
	}

	req := &skeinv1.ReportMirrorsRequest{Disk: disk}
	for _, c := range copies {
		req.Copies = append(req.Copies, c.Message())
	}
	s.mu.Lock()
	for _, c := range s.retired {
		req.Retired = append(req.Retired, c.Message())
	}
	s.mu.Unlock()

	if s.cfg.Stager != nil {
		req.Staged, _ = s.cfg.Stager.Staged() // the next report tries again
	}

	reportCtx, cancel := context.WithTimeout(ctx, reportInterval)
	defer cancel()
	res, reportErr := leader.ReportMirrors(reportCtx, req)

	s.deleteSnapshots(ctx, res.GetDeleteSnapshots())
	firstErr := cmp.Or(scanErr, reportErr)
	for _, id := range res.GetUnneeded() {
		discardErr := s.discardUnneeded(id, idle, slices.Contains(res.GetDiverged(), id))
		firstErr = cmp.Or(firstErr, discardErr)
	}
	return active, firstErr
}

// discardUnneeded discards a copy that the leader no longer needs, provided that the copy is idle
// and its volume has not been assigned to this node again.
func (s *Supervisor) discardUnneeded(id string, idle map[string]mirror.Meta, diverged bool) error {
	s.starting.Lock()
	defer s.starting.Unlock()

	s.mu.Lock()
	_, assigned := s.assigned[id]
	s.mu.Unlock()

	meta, isIdle := idle[id]
	if assigned || !isIdle || s.keeps(id) {
		return nil
	}
	return s.discard(id, meta, diverged)
}

// describe returns the reports on all copies. known is false if the running copies or the assignment
// are unknown.
func (s *Supervisor) describe(idle map[string]mirror.Meta) (copies []storage.MirrorCopy, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// Each of the three sources overrides the ones before it.
	byID := make(map[string]storage.MirrorCopy, len(idle)+len(s.copies))
	for id, meta := range idle {
		status := mirrorstate.Status{Record: meta.Record, Blank: meta.Blank, Partial: meta.Partial, Restored: meta.Restored}
		byID[id] = storage.MirrorCopy{Image: meta.Image, Status: status}
	}
	for id, problem := range s.problems {
		byID[id] = storage.MirrorCopy{Status: mirrorstate.Status{Failed: true, Problem: problem}}
	}
	for id, status := range s.copies {
		byID[id] = s.describeRunning(id, status)
	}

	copies = make([]storage.MirrorCopy, 0, len(byID))
	for _, id := range slices.Sorted(maps.Keys(byID)) {
		report := byID[id]
		report.Volume = id
		if report.Image == "" {
			report.Image = s.assigned[id].Record.On(s.cfg.Name).Image
		}
		copies = append(copies, report)
	}

	known = s.copies != nil && s.assigned != nil
	return copies, known
}

// describeRunning returns the report on a copy that the mirror process runs. The caller holds s.mu.
func (s *Supervisor) describeRunning(id string, status mirrorstate.Status) storage.MirrorCopy {
	report := storage.MirrorCopy{Status: status, Image: status.Record.On(s.cfg.Name).Image}
	report.OldProcess = s.oldProcess
	report.Slowdown = s.samples[id].slowdown()
	report.Mirrors = s.withDifferingFiles(id, status.Mirrors)
	report.Results = s.checkResults(id, status)
	mount := s.mounts[id]
	if mount != nil && status.Epoch != 0 && mount.epoch == status.Epoch {
		report.Growth = mount.growth
		report.Exhausted = mount.exhausted
	}

	// A primary whose disk has no room for the new size keeps serving at the old one.
	if status.Epoch != 0 && status.Size < status.Record.Size && status.Problem != "" && !status.Failed {
		report.Growth.Problem = status.Problem
		report.Growth.AtNextMount = false
		report.Problem = ""
	}

	if mount != nil {
		report.Released = mount.released
		report.Problem = cmp.Or(report.Problem, mount.problem)
	}
	if mount != nil && mount.epoch != 0 {
		report.Problem = cmp.Or(report.Problem, s.writeBackProblem)
	}
	if conversion := s.conversions[id]; conversion != nil {
		report.Conversion = conversion.progress

		// The conversion would wait for room without an error, and its Pods may have stopped.
		if status.Full && !conversion.progress.Done {
			report.Conversion.Problem = errDiskFull.Error()
			report.Conversion.Full = true
		}
	}
	if cut := s.cuts[id]; cut != nil {
		report.Cut = cut.outcome
	}
	if revert := s.reverts[id]; revert.appliesIn(status.Epoch) {
		report.Revert = revert.Outcome
	}
	return report
}
