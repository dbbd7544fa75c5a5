package dockerguard

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/docker/hostjobs"
)

// watchJobs searches the host's jobs after each change of the records, and every minute while the node has
// a moved project.
func (g *Guard) watchJobs(ctx context.Context) {
	var again <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.jobsC:
		case <-again:
		}

		var moved []hostjobs.Project
		records, _ := object.DockerProjects(g.cfg.Replica.Store()) // readRecords logs the error
		for _, p := range records {
			if p.Node == g.cfg.Node && p.Phase == dockerproject.Moved {
				moved = append(moved, hostjobs.ProjectOf(p))
			}
		}

		again = nil
		found := map[string][]dockerproject.Job{}
		if len(moved) > 0 {
			again = time.After(resync)
			for _, job := range g.cfg.Host.Jobs(moved) {
				if len(found[job.Namespace]) < dockerproject.MaxJobs {
					found[job.Namespace] = append(found[job.Namespace], dockerproject.Job{File: job.File, Line: job.Line})
				}
			}
		}

		g.mu.Lock()
		isSame := g.jobs != nil && maps.EqualFunc(g.jobs, found, slices.Equal)
		g.jobs = found
		g.mu.Unlock()
		if !isSame {
			g.reportC.Notify()
		}
	}
}
