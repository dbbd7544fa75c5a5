package releases

import (
	"context"
	"errors"
	"slices"
	"time"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/leader/releases/observe"
	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/network/route"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// neighborTimeout limits how long a node that does not respond delays an apply.
const neighborTimeout = 2 * time.Second

// Coverage returns what an update of a running project would protect and check. It returns nil if the
// project has no services, or if a node does not support rehearsals.
func (c *Controller) Coverage(ctx context.Context, namespace string, options *skeinv1.TrialOptions) (*release.Coverage, error) {
	live, err := c.live.ProjectObjects(namespace, append([]string{object.KindService, object.KindIngress}, observe.WorkloadKinds...))
	if err != nil {
		return nil, err
	}
	return c.coverageOf(ctx, namespace, live, options)
}

// coverageOf is like Coverage for given objects. It also returns nil if options is nil.
func (c *Controller) coverageOf(ctx context.Context, namespace string, project plan.Objects, options *skeinv1.TrialOptions) (*release.Coverage, error) {
	if options == nil || !c.inspects() || len(project.Workloads()) == 0 {
		return nil, nil
	}

	protected, err := c.protectionOf(namespace, project, project, nil, options)
	if err == nil && !protected.isEmpty() {
		err = c.checkNoWebhook(namespace, project)
	}
	if refusal, ok := errors.AsType[*store.Error](err); ok {
		return &release.Coverage{Refusal: plan.Clip(store.Cause(refusal) + "; " + refusal.Hint)}, nil
	}
	if err != nil {
		return nil, err
	}
	data, err := c.writableData(namespace, project, project, nil)
	if err != nil {
		return nil, err
	}

	out := &release.Coverage{
		Trial: !protected.isEmpty(), Unisolated: options.GetUnisolated(), CheckPath: options.GetCheckPath(),
		SavedClaims: data.mirrored, DirectoryClaims: slices.Concat(data.directories, data.foreign), HostPaths: data.hostPaths, NewClaims: data.added,
		Neighbors: c.neighborsOf(ctx, namespace),
	}
	if !out.Trial && len(data.added) > 0 {
		anticipateClaims(out, hostNetworkService(project))
	}
	addChecks(out, project)
	return out, c.coverDirectories(namespace, project, out)
}

// anticipateClaims corrects the coverage of a project whose new claims will have data by its next update.
// onHost is a service on the host's network, or "".
func anticipateClaims(c *release.Coverage, onHost string) {
	switch {
	case onHost == "":
		c.Trial = len(c.HostPaths)+len(c.DirectoryClaims) == 0
	case !c.Unisolated:
		c.Refusal = "a trial cannot close service " + onHost + ", because it uses the host's network"
	}
}

// addChecks adds the checks that a project's objects show. The ports are known only when an update begins.
func addChecks(c *release.Coverage, project plan.Objects) {
	for _, obj := range project {
		if ingress, ok := obj.(*networkingv1.Ingress); ok {
			for _, rule := range ingress.Spec.Rules {
				c.Sites = append(c.Sites, route.HostText(rule.Host))
			}
		}
	}
	slices.Sort(c.Sites)
	c.Sites = slices.Compact(c.Sites)

	for _, w := range project.Workloads() {
		template, _ := object.PodTemplateOf(w)
		switch {
		case object.KindOf(w).Name == object.KindCronJob:
			c.Scheduled = append(c.Scheduled, plan.ServiceOf(w))
		case podspec.Probed(template.Spec):
			c.HealthChecks = append(c.HealthChecks, plan.ServiceOf(w))
		}
	}
}

// neighborsOf returns the servers in other projects that a project is known to use.
func (c *Controller) neighborsOf(ctx context.Context, namespace string) (servers []string) {
	ctx, cancel := context.WithTimeout(ctx, neighborTimeout)
	defer cancel()

	activity, err := c.cfg.Inspector().Activity(ctx, namespace)
	if err != nil { // status reports the node
		c.term.Log.Debug("cannot list the connections of a project", "namespace", namespace, "err", err)
	}
	for _, service := range activity.Services {
		servers = append(servers, service.Neighbors...)
	}
	slices.Sort(servers)
	return slices.Compact(servers)
}

// resulting returns the project after a draft, including other profiles and orphans.
func (d *draft) resulting() plan.Objects {
	remaining := slices.DeleteFunc(slices.Clone(d.Live), func(obj object.Object) bool {
		return d.Desired.WorkloadOf(plan.ServiceOf(obj)) != nil || plan.HasChange(d.Deletes, plan.RefOf(obj))
	})
	return slices.Concat(d.Desired, remaining)
}
