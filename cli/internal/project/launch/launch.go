// Package launch starts Compose services from the client, in dependency order. "skein run" starts
// missing dependencies with it, and package legacy a whole project.
package launch

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/localfiles"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/jobs"
	"github.com/skein-dev/skein/cli/internal/project/lifecycle"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	"github.com/skein-dev/skein/internal/project/depgraph"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// launch applies the services of a project in dependency order, as "docker compose up" does. Each
// service is applied as soon as its own dependencies are met.
type launch struct {
	opt      *options.Options
	cluster  *client.Cluster
	manifest *manifest.Manifest
	request  *skeinv1.ApplyRequest
	wait     *wait.Waiter
	actions  map[string]string // from a dry run, by Document.Object

	jobs    []compose.Object            // as they were before this apply
	pods    []live.ServicePod           // as they were before this apply
	sent    map[string]bool             // by Document.Object
	applied map[string]*skeinv1.Applied // by service
	awaited map[goal]bool
	results map[goal]error
}

// goal is a state that a dependency must reach.
type goal struct {
	service   string
	condition depgraph.Condition
}

func newGoal(d compose.Dependency) goal { return goal{d.Service, d.Condition} }

type goalResult struct {
	goal goal
	err  error
}

// Services applies all objects of m, and returns when the last service has been applied.
func Services(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest, actions map[string]string) error {
	l, err := newLaunch(ctx, opt, cluster, m, request, actions)
	if err != nil {
		return err
	}
	return l.run(ctx, manifest.Services(m))
}

// Dependencies applies all objects of m, and returns when the dependencies of service are met.
// existing has the dependencies that are not in m, by service.
func Dependencies(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest, actions map[string]string, service string, existing map[string]*skeinv1.Applied) error {
	l, err := newLaunch(ctx, opt, cluster, m, request, actions)
	if err != nil {
		return err
	}
	l.applied = existing
	l.wait.Disabled = opt.NoDeps
	return l.run(ctx, append(manifest.Services(m), service))
}

func newLaunch(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest, request *skeinv1.ApplyRequest, actions map[string]string) (*launch, error) {
	l := &launch{
		opt: opt, cluster: cluster, manifest: m, request: request, actions: actions,
		sent: map[string]bool{}, applied: map[string]*skeinv1.Applied{}, awaited: map[goal]bool{}, results: map[goal]error{},
	}
	var err error
	if l.wait, err = opt.NewWaiter(cluster); err != nil {
		return nil, err
	}
	if l.jobs, err = localfiles.ProjectJobs(ctx, cluster); err != nil {
		return nil, err
	}
	if l.pods, err = live.List[live.ServicePod](ctx, cluster, "pods", compose.PartOf+"="+cluster.Namespace); err != nil {
		return nil, err
	}
	return l, nil
}

// run applies the pending services as their dependencies are met.
func (l *launch) run(ctx context.Context, pending []string) error {
	var waits sync.WaitGroup
	defer waits.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	results := make(chan goalResult)
	active := 0
	for len(pending) > 0 {
		ready := l.ready(pending, active == 0)
		pending = slices.DeleteFunc(pending, func(service string) bool { return slices.Contains(ready, service) })
		if err := l.apply(ctx, ready, pending); err != nil {
			return clierr.Join([]error{err, l.unfinished(pending)})
		}
		for _, d := range l.newGoals(pending) {
			applied := l.applied[d.On]
			active++
			waits.Go(func() {
				result := goalResult{newGoal(d), l.await(ctx, d, applied)}
				select {
				case results <- result:
				case <-ctx.Done():
				}
			})
		}
		if len(pending) == 0 || len(ready) > 0 && active == 0 {
			continue
		}
		if active == 0 {
			return clierr.Failed("", "the dependencies of %s form a cycle", strings.Join(pending, ", "))
		}
		select {
		case result := <-results:
			active--
			if err := l.record(result, pending); err != nil {
				return clierr.Join([]error{err, l.unfinished(pending)})
			}
		case <-ctx.Done():
			return clierr.Join([]error{&clierr.Failure{Message: "interrupted", Code: clierr.ExitCanceled}, l.unfinished(pending)})
		}
	}
	return nil
}

// ready returns the pending services whose dependencies are met. When several services share a Pod,
// their combined dependencies can form a cycle with another Pod. If nothing else can make progress,
// ready therefore ignores the dependencies that close a cycle.
func (l *launch) ready(pending []string, idle bool) []string {
	graph := l.manifest.Project.Graph()
	if ready := l.readyIn(graph, pending); len(ready) > 0 || !idle {
		return ready
	}
	return l.readyIn(graph.Acyclic(), pending)
}

// readyIn considers only the dependencies in graph.
func (l *launch) readyIn(graph depgraph.Graph, pending []string) (ready []string) {
	for _, service := range pending {
		blocks := func(d compose.Dependency) bool {
			_, done := l.results[newGoal(d)]
			return !done && slices.Contains(graph[service], d.Edge)
		}
		if l.wait.Disabled || !slices.ContainsFunc(l.manifest.Project.Dependencies(service), blocks) {
			ready = append(ready, service)
		}
	}
	return ready
}

// newGoals returns the dependencies of pending services that need a new wait, and marks them as
// awaited. A dependency needs a new wait if its workload has been applied and nothing is waiting
// for it yet.
func (l *launch) newGoals(pending []string) []compose.Dependency {
	var out []compose.Dependency
	for _, service := range pending {
		for _, d := range l.manifest.Project.Dependencies(service) {
			if _, applied := l.applied[d.On]; applied && !l.awaited[newGoal(d)] {
				l.awaited[newGoal(d)] = true
				out = append(out, d)
			}
		}
	}
	return out
}

// record stores a result. If the result is an error and a pending service requires the goal, record
// returns that error.
func (l *launch) record(result goalResult, pending []string) error {
	l.results[result.goal] = result.err
	if result.err == nil {
		return nil
	}
	for _, service := range pending {
		for _, d := range l.manifest.Project.Dependencies(service) {
			if newGoal(d) == result.goal && !d.Optional {
				return result.err
			}
		}
	}
	if l.manifest.Excused == nil {
		l.manifest.Excused = map[string]bool{}
	}
	l.manifest.Excused[resource.FormatRef(l.applied[l.manifest.Project.Workload(result.goal.service).Service].GetObject())] = true
	fmt.Fprintf(l.opt.Session.Stderr, "warning: optional dependency %s failed: %s\n", textutil.Sanitize(result.goal.service), textutil.Sanitize(clierr.From(result.err).Message))
	return nil
}

// apply applies the given services and any other objects that have not been sent yet. Changing a
// Secret or ConfigMap restarts the services that mount it, so such a change is held back until the
// first of those services is applied.
func (l *launch) apply(ctx context.Context, services, pending []string) error {
	if len(services) == 0 {
		return nil
	}
	m := l.manifest
	var documents []compose.Document
	for _, d := range m.Documents {
		held := manifest.IsFiles(d) && l.actions[d.Object] == "configured" && l.mountedBy(d, pending) && !l.mountedBy(d, services)
		if slices.Contains(services, d.Service) || d.Service == "" && !held && !l.sent[d.Object] {
			documents = append(documents, d)
			l.sent[d.Object] = true
		}
	}
	if len(documents) == 0 {
		return nil
	}
	if err := l.deleteReplaced(ctx, services); err != nil {
		return err
	}
	part := manifest.FromDocuments(m.Project, documents)
	request := manifest.NewRequest(part, l.request)
	request.MoreFollows = true
	part.Warned = m.Warned
	resp, err := l.cluster.Apply(ctx, request)
	if err != nil {
		return part.Locate(err)
	}
	manifest.WarnOnce(l.opt.Session, part, resp.GetWarnings())
	for _, service := range services {
		l.applied[service] = nil
	}
	for _, applied := range resp.GetApplied() {
		name := resource.FormatRef(applied.GetObject())
		if !m.Warned[name] {
			l.opt.PrintResult(applied.GetObject(), applied.GetAction())
		}
		m.Warned[name] = true
		if at := slices.IndexFunc(documents, func(d compose.Document) bool { return d.Object == name && d.Service != "" }); at >= 0 {
			l.applied[documents[at].Service] = applied
		}
	}
	return nil
}

func (l *launch) mountedBy(d compose.Document, services []string) bool {
	return slices.ContainsFunc(l.manifest.Project.Objects, func(o compose.Object) bool {
		return slices.Contains(services, o.Service) && slices.Contains(o.Mounts(), d.Object)
	})
}

// workload returns the object that starts a service, and whether this apply changes it or the files
// that it mounts.
func (l *launch) workload(service string) (o compose.Object, changed bool) {
	o = *l.manifest.Project.Workload(service)
	return o, slices.ContainsFunc(l.manifest.Documents, func(d compose.Document) bool {
		return l.actions[d.Object] != "unchanged" && (d.Service == service || manifest.IsFiles(d) && slices.Contains(o.Mounts(), d.Object))
	})
}

// deleteReplaced deletes the objects that services are about to replace. It deletes a service's old
// Jobs, so that two versions never run at once. It also deletes a service's exited Pods, because
// "docker compose up" would restart them.
func (l *launch) deleteReplaced(ctx context.Context, services []string) error {
	reruns := jobs.RerunReasons(l.manifest.Project, l.jobs)
	var refs []*skeinv1.ObjectRef
	for _, service := range services {
		want, changed := l.workload(service)
		if !slices.Contains(manifest.Services(l.manifest), service) {
			continue
		}
		for _, job := range l.jobs {
			if job.App() != want.App() || want.IsJob() && job.Name() == want.Name() {
				continue
			}
			if reason := reruns["job/"+job.Name()]; reason != "" {
				jobs.PrintRerun(l.opt.Session.Stdout, "job/"+job.Name(), reason)
			}
			refs = append(refs, &skeinv1.ObjectRef{Kind: "job", Namespace: l.cluster.Namespace, Name: job.Name()})
		}
		for _, pod := range l.pods {
			if !changed && !want.IsJob() && !want.IsScheduled() && pod.Metadata.Labels["app"] == want.App() && pod.Exited() {
				refs = append(refs, &skeinv1.ObjectRef{Kind: "pod", Namespace: l.cluster.Namespace, Name: pod.Metadata.Name})
			}
		}
	}
	if len(refs) == 0 {
		return nil
	}
	return lifecycle.DeleteAll(ctx, l.opt, l.cluster, refs)
}

// unfinished returns an error that names the services that were not applied, or nil.
func (l *launch) unfinished(pending []string) error {
	var unstarted, unchanged, texts []string
	for _, d := range l.manifest.Documents {
		switch {
		case !slices.Contains(pending, d.Service):
		case l.actions[d.Object] == "created":
			unstarted = append(unstarted, d.Service)
		default:
			unchanged = append(unchanged, d.Service)
		}
	}
	if len(unstarted) > 0 {
		texts = append(texts, "not started: "+strings.Join(unstarted, ", "))
	}
	if len(unchanged) > 0 {
		texts = append(texts, "not updated: "+strings.Join(unchanged, ", "))
	}
	if len(texts) == 0 {
		return nil
	}
	return &clierr.Failure{Message: strings.Join(texts, "; "), Hint: `to continue, run "` + l.opt.ApplyCommand() + "\"", Code: clierr.ExitNotConverged}
}
