package backup

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// silentWait is how long a project may take to become ready before the progress of its services is shown.
const silentWait = 20 * time.Second

// projectResults has the Compose projects of a restore, by namespace. Each gets one line of output, instead
// of one for each of its objects.
type projectResults map[string]*projectResult

type projectResult struct {
	changed        bool
	services       int
	paths, volumes int
	bytes          int64
	notReady       bool
}

func newProjectResults(plan *skeinv1.RestoreClusterResponse) projectResults {
	results := projectResults{}
	for _, name := range plan.GetHosts().GetProjects() {
		results[name] = &projectResult{}
	}
	return results
}

// addObject reports whether the object belongs to a project.
func (p projectResults) addObject(a *skeinv1.Applied) bool {
	namespace := a.GetObject().GetNamespace()
	if strings.EqualFold(a.GetObject().GetKind(), "namespace") {
		namespace = a.GetObject().GetName()
	}
	result := p[namespace]
	if result == nil {
		return false
	}

	result.changed = result.changed || a.GetAction() != "unchanged" && a.GetAction() != "kept"
	if a.GetAwaitable() {
		result.services++
	}
	return true
}

// hasPod reports whether a Pod, given as NAMESPACE/NAME, belongs to a project.
func (p projectResults) hasPod(pod string) bool {
	namespace, _, _ := strings.Cut(pod, "/")
	return p[namespace] != nil
}

// addGroup reports whether the claims belong to a project.
func (p projectResults) addGroup(g *skeinv1.RestoreGroup, bytes int64) bool {
	result := p[g.GetNamespace()]
	if result != nil {
		result.volumes += len(g.GetClaims())
		result.bytes += bytes
	}
	return result != nil
}

func (p projectResults) addPath(namespace string, bytes int64) {
	if result := p[namespace]; result != nil {
		result.paths++
		result.bytes += bytes
	}
}

func (p projectResults) markNotReady(namespace string) {
	if result := p[namespace]; result != nil {
		result.notReady = true
	}
}

func (p projectResults) print(w io.Writer) {
	for _, name := range slices.Sorted(maps.Keys(p)) {
		fmt.Fprintf(w, "project %s %s\n", textutil.Sanitize(name), p[name])
	}
}

func (r *projectResult) String() string {
	counts := []string{pluralize(r.services, "service")}
	if r.paths > 0 {
		counts = append(counts, pluralize(r.paths, "host path"))
	}
	if r.volumes > 0 {
		counts = append(counts, pluralize(r.volumes, "volume"))
	}

	text := "unchanged"
	switch {
	case len(counts) > 1:
		text = "restored: " + strings.Join(counts, ", ") + ", " + bytesize.BinaryWithUnit(r.bytes)
	case r.changed:
		text = "restored: " + counts[0]
	}
	if r.notReady {
		text += "; not all of its services are ready"
	}
	return text
}

// waitByNamespace waits for workloads under a single timeout. It handles one namespace at a time,
// because progress lines omit the namespace. failed lists those that did not become ready.
func (r *clusterRestore) waitByNamespace(ctx context.Context, w wait.Waiter, objects []*skeinv1.Applied) (failed []string, _ error) {
	byNamespace := map[string][]*skeinv1.Applied{}
	for _, a := range objects {
		if a.GetAwaitable() {
			namespace := a.GetObject().GetNamespace()
			byNamespace[namespace] = append(byNamespace[namespace], a)
		}
	}

	deadline := r.Now().Add(w.Timeout)
	remaining := func() time.Duration { return max(deadline.Sub(r.Now()).Round(time.Second), time.Second) }
	var errs []error
	for _, namespace := range slices.Sorted(maps.Keys(byNamespace)) {
		if ctx.Err() != nil {
			break
		}

		if r.projects[namespace] != nil {
			silent := w
			silent.Progress = output.NewProgress(io.Discard, false, r.Columns)
			silent.Timeout = min(remaining(), silentWait)
			if silent.All(ctx, byNamespace[namespace], false) == nil {
				continue
			}
		}

		w.Timeout = remaining()
		if err := w.All(ctx, byNamespace[namespace], false); err != nil {
			errs = append(errs, err)
			failed = append(failed, namespace)
		}
	}
	return failed, clierr.Join(errs)
}

// awaitWorkloads waits for the restored workloads that can start, and prints the result of each project.
func (r *clusterRestore) awaitWorkloads(ctx context.Context, plan, done *skeinv1.RestoreClusterResponse) error {
	failed, err := r.waitByNamespace(ctx, *r.wait, schedulable(plan, done.GetApplied()))
	for _, namespace := range failed {
		r.projects.markNotReady(namespace)
	}
	for _, ref := range blockedWorkloads(plan) {
		r.projects.markNotReady(ref.GetNamespace())
	}

	r.projects.print(r.out)
	return err
}
