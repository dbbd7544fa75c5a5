package plan

import (
	"slices"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/depgraph"
)

// RecordRun copies the state of the run to its release, which outlasts it.
func RecordRun(h *release.History) {
	r := h.Numbered(h.Run.Number)
	if r == nil {
		return
	}

	r.Outcome = h.Run.Outcome()
	r.Ended = h.Run.Ended
	r.Summary = h.Run.Summary()
	r.Problem = h.Run.Failure()
	if h.Run.Review != nil {
		r.Remarks = h.Run.Review.Remarks
	}
	for i := range r.Services {
		r.Services[i].State = release.ServiceUnchanged
		if step := h.Run.Step(r.Services[i].Name); step != nil {
			r.Services[i].State = step.ServiceState()
		}
	}
}

// RecordedGraph returns the dependencies of a release, which may be nil. If it lists no services, as one
// that was found running, only their names are known.
func RecordedGraph(r *release.Release, objects Objects) depgraph.Graph {
	graph := depgraph.Graph{}
	for _, w := range objects.Workloads() {
		name := ServiceOf(w)
		graph[name] = depgraph.Parse(w.GetAnnotations()[release.AnnotationDependsOn])
		if service := r.Service(name); service != nil && r.Outcome == release.Succeeded {
			graph[name] = service.Needs
		}
	}
	return graph
}

// maxProblem limits the text of an error in a History, in bytes.
const maxProblem = 1000

// Clip shortens a message for a History.
func Clip(text string) string { return kind.ClipTo(kind.OneLine(text), maxProblem) }

// Clone returns a copy of a History whose progress a planner can change.
func Clone(h *release.History) *release.History {
	out := *h
	out.Releases = slices.Clone(h.Releases)
	for i := range out.Releases {
		out.Releases[i].Services = slices.Clone(h.Releases[i].Services)
	}

	if h.Run != nil {
		out.Run = h.Run.Clone()
	}
	if h.Undo != nil {
		u := *h.Undo
		out.Undo = &u
	}
	if h.Trial != nil {
		t := *h.Trial
		t.Up = slices.Clone(t.Up)
		t.Warnings = slices.Clone(t.Warnings)
		out.Trial = &t
	}
	return &out
}
