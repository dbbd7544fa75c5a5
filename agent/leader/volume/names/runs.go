package names

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/volumename"
	"github.com/skein-dev/skein/internal/storage/volumename/namemsg"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Started records that a node starts services of a project. It returns all runs of the project, and the
// other nodes that should store them because they have changed.
func (r *Registry) Started(node string, started volumename.Project) (_ volumename.Project, others []string) {
	project := started.Project
	number := r.currentRelease(project)

	r.mu.Lock()
	defer r.mu.Unlock()

	var fresh volumename.Runs
	for _, run := range started.Ran {
		previous, _ := r.runs[project].Of(run)
		if previous.SameImage(run) && previous.Release >= number {
			continue
		}

		run.Node = node
		run.Release = number
		fresh = append(fresh, run.Following(previous))
	}
	r.merge(project, fresh)

	// A node that has only a record needs the change too. It would otherwise miss a return to its image.
	for name, report := range r.nodes {
		concerned := slices.Contains(report.projects, project) || report.runs[project] != nil
		if len(fresh) > 0 && concerned && name != node {
			others = append(others, name)
		}
	}
	return volumename.Project{Project: project, Ran: r.runs[project]}, others
}

// currentRelease returns the number of a project's newest release, or 0.
func (r *Registry) currentRelease(project string) int64 {
	row, exists := r.store.Get(state.Key{Kind: release.KindHistory, Namespace: project, Name: release.ProjectHistory})
	if !exists {
		return 0
	}

	history, err := object.Decode[release.History](row)
	if err != nil || history.Head() == nil {
		return 0 // the controller of releases reports the error
	}
	return history.Head().Number
}

// merge adds runs to those of a project. The caller holds mu.
func (r *Registry) merge(project string, runs volumename.Runs) {
	merged := r.runs[project].Merge(runs)
	if !merged.Equal(r.runs[project]) {
		r.runs[project] = merged
		r.changes[project]++
	}
}

// Runs returns the images that last started in a project, on any node that has reported.
func (r *Registry) Runs(project string) volumename.Runs {
	r.mu.Lock()
	defer r.mu.Unlock()

	return r.runs[project]
}

// Projects returns the projects for which Runs has a result.
func (r *Registry) Projects() []string {
	r.mu.Lock()
	defer r.mu.Unlock()

	return slices.Sorted(maps.Keys(r.runs))
}

// NodeRuns returns the records on a node's disk, by project. The caller must not modify them.
func (r *Registry) NodeRuns(node string) (projects map[string]volumename.Runs, reported bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	projects = r.nodes[node].runs
	return projects, projects != nil
}

// Reported reports whether a node has sent a complete report in this term.
func (r *Registry) Reported(node string) bool {
	_, reported := r.NodeRuns(node)
	return reported
}

// storeRunsTimeout is how long a container waits for other nodes to store its image.
const storeRunsTimeout = 2 * time.Second

// RecordRuns is like Started, and also calls store for each node that should store the runs.
func (r *Registry) RecordRuns(ctx context.Context, node string, req *skeinv1.RecordRunsRequest, store func(context.Context, string, *skeinv1.StoreRunsRequest)) *skeinv1.RecordRunsResponse {
	project, others := r.Started(node, namemsg.ProjectOf(req.GetRuns()))
	runs := namemsg.Project(project)

	ctx, cancel := context.WithTimeout(ctx, storeRunsTimeout)
	defer cancel()

	// A node that fails gets the runs in the response to its next report.
	var calls sync.WaitGroup
	for _, other := range others {
		calls.Go(func() { store(ctx, other, &skeinv1.StoreRunsRequest{Runs: runs}) })
	}
	calls.Wait()
	return &skeinv1.RecordRunsResponse{Runs: runs}
}
