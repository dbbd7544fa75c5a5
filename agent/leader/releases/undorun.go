package releases

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/depgraph"
	"github.com/skein-dev/skein/internal/fileindex"
)

// runUndo hands a project's undo to the planner. Without data, the run makes all
// changes. With data, the objects are already those of the target, and the run starts the services.
func (c *Controller) runUndo(ctx context.Context, h *history) error {
	u := h.Undo

	in, err := c.undoInput(ctx, h)
	if err != nil {
		return err
	}

	files, warnings, err := c.filesToReturn(ctx, h.Namespace, u, in.Desired, in.Live)
	if err != nil {
		return err
	}
	in.Files = files

	run := plan.Compile(in)
	run.ID = u.ID
	run.Number = h.Head().Number
	run.Target = u.To
	run.Warnings = warnings
	if !u.WithData() { // on reverted data, neither may the newer code return, nor a lost right stop the undo
		run.Submitter = u.Submitter
		if len(in.Live.Workloads()) > 0 {
			run.Previous = u.From
		}
	}

	h.Head().Images = imagesOf(in.Desired)
	if target := h.Numbered(u.To); target != nil {
		h.Head().Services = slices.Clone(target.Services)
	}

	u.Problem = ""
	if err := c.startRun(h, run); err != nil {
		return err
	}
	return c.commit(ctx, h)
}

func (c *Controller) undoInput(ctx context.Context, h *history) (plan.Input, error) {
	in, err := c.liveInput(h.Namespace)
	if err != nil {
		return in, err
	}

	in.Desired, err = c.readContent(h, h.Undo.To)
	if err != nil {
		return in, err
	}

	target := h.Numbered(h.Undo.To)
	in.Undo = true
	in.Stopped = h.Undo.WithData()
	in.Dependencies = recordedGraph(target, in.Desired)
	if in.Stopped {
		return in, nil
	}

	in.Writes, in.Deletes, err = c.compareSaved(ctx, store.Cluster(undoManager(h)), in.Desired, in.Live, target)
	return in, err
}

// recordedGraph returns the dependencies of a release, which may be nil. If an older client has applied
// it, only their names are known.
func recordedGraph(r *release.Release, objects plan.Objects) depgraph.Graph {
	graph := depgraph.Graph{}
	for _, w := range objects.Workloads() {
		name := plan.ServiceOf(w)
		graph[name] = depgraph.Parse(w.GetAnnotations()[release.AnnotationDependsOn])
		if service := r.Service(name); service != nil && r.Outcome == release.Succeeded {
			graph[name] = service.Needs
		}
	}
	return graph
}

// filesToReturn returns the local files that differ from an undo's target and do not return with their
// claim's data. It returns a warning instead for those whose earlier version is not available.
func (c *Controller) filesToReturn(ctx context.Context, namespace string, u *release.Undo, saved, live plan.Objects) (files []release.File, warnings []string, _ error) {
	for _, claim := range saved {
		if !filesDiffer(claim, live) || u.Reverts(claim.GetName()) {
			continue
		}

		file := plan.FileOf(claim)
		imported := live.Find(plan.RefOf(claim)).GetAnnotations()[fileindex.AnnotationImported]
		if imported != claim.GetAnnotations()[fileindex.AnnotationImported] {
			warnings = append(warnings, file.Path+" keeps its files, because they were imported after that release")
			continue
		}

		missing, err := c.missingFiles(ctx, namespace, filesOf(claim))
		if err != nil {
			return nil, nil, err
		}
		if len(missing) > 0 {
			warnings = append(warnings, file.Path+" keeps its newer version, because the cluster does not have the earlier one; apply that from your files")
			continue
		}
		files = append(files, file)
	}
	return files, warnings, nil
}

// filesDiffer reports whether a saved object is a claim that has received other local files since.
func filesDiffer(saved object.Object, live plan.Objects) bool {
	then := filesOf(saved)
	if then == nil {
		return false
	}

	now := filesOf(live.Find(plan.RefOf(saved)))
	return now != nil && !maps.Equal(then.GetIndex(), now.GetIndex())
}

// syncUndo updates the undo that a run carries out, if any. It reports whether that has ended.
func (c *Controller) syncUndo(h *history) (ended bool) {
	u := h.Undo
	run := h.Run
	if u == nil || u.ID != run.ID {
		return false
	}

	u.Waiting = run.Activity()
	u.Warning = strings.Join(run.Warnings, "; ")
	for _, s := range run.Select((*release.Step).Written) {
		isScheduled := s.Workload.Kind == object.KindCronJob // it starts when the undo ends
		if s.Service != "" && !isScheduled && !slices.Contains(u.Started, s.Service) {
			u.Started = append(u.Started, s.Service)
		}
	}

	switch {
	case run.Halt != nil:
		c.endUndo(h, run.Halt.Message)
		h.recordRun()
	case run.Written() && len(run.Cleanup) == 0:
		c.endUndo(h, "")
	}
	return h.Undo == nil
}
