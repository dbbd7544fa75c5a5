package movein

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/dockerjournal"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/project"
	"github.com/skein-dev/skein/cli/internal/project/images"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/cli/internal/project/network"
	"github.com/skein-dev/skein/cli/internal/project/placement"
	"github.com/skein-dev/skein/cli/internal/project/proxies"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// clusterSteps implements steps with the real cluster and engine.
type clusterSteps struct {
	*host
	plan     *plan.Plan
	proxies  []string                    // the namespaces that had the discovery socket before
	prepared map[string]*preparedProject // by namespace
}

type preparedProject struct {
	*conversion
	inspect compose.Inspector
}

func (s *clusterSteps) Hold(ctx context.Context, g *plan.Group) (release func(), _ error) {
	for _, name := range g.Namespaces() {
		if resource.Exists(ctx, s.cluster, &skeinv1.ObjectRef{Kind: "namespace", Name: name}) {
			continue
		}
		namespace := map[string]any{"apiVersion": "v1", "kind": "Namespace", "metadata": map[string]any{"name": name}}
		if err := applyObject(ctx, s.in(name), namespace); err != nil {
			return nil, err
		}
	}
	return dockerjournal.Hold(ctx, s.cluster, g.Namespaces()...)
}

func applyObject(ctx context.Context, cluster *client.Cluster, object map[string]any) error {
	document, err := json.Marshal(object)
	if err != nil {
		return err
	}
	_, err = cluster.Apply(client.Idempotent(ctx), &skeinv1.ApplyRequest{Manifest: document, Filename: "the move", Namespace: cluster.Namespace, MoreFollows: true})
	return err
}

func (s *clusterSteps) Put(ctx context.Context, records []*dockerproject.Project) error {
	return dockerjournal.Put(ctx, s.cluster, records...)
}

func (s *clusterSteps) Get(ctx context.Context, namespace string) (*dockerproject.Project, error) {
	return dockerjournal.Get(ctx, s.cluster, namespace)
}

func (s *clusterSteps) Containers(ctx context.Context, project string) ([]dockerengine.Container, error) {
	return s.Engine.ProjectContainers(ctx, project)
}

func (s *clusterSteps) Prepare(ctx context.Context, p *plan.Project) error {
	cluster := s.in(p.Namespace)
	list, err := s.PlanImages(ctx, p.WithCurrentImage(), p.Manifest.Images)
	if err != nil {
		return err
	}
	if err := s.ImportImages(ctx, cluster, list); err != nil {
		return err
	}
	if err := s.grant(ctx, p); err != nil {
		return err
	}

	c := s.newConversion(p.Source, p.Scale, compose.Discovery{Granted: p.GetsSocket(), Listed: s.plan.IsListed(p.Namespace)}, p.Network)
	c.opt.Compose.InPlace.SharedVolumes = p.SharedVolumes
	prepared := &preparedProject{conversion: c, inspect: handover.Inspector(cluster, list, images.Inspector(c.opt, false))}
	if err := checkUnedited(ctx, p, s.opt.Compose.Environ); err != nil {
		return err
	}
	if err := c.convert(ctx, prepared.inspect); err != nil {
		return err
	}
	if err := applyDockerNetworks(ctx, s.cluster, p.DockerNetworks, false); err != nil {
		return err
	}
	if _, err := network.Store(ctx, c.opt, cluster, c.manifest); err != nil {
		return err
	}
	if err := placement.Store(ctx, cluster, c.manifest); err != nil {
		return err
	}
	if err := c.createClaims(ctx, p.Imports); err != nil {
		return err
	}

	// The stored network, placement, variables and claims are now the base of the release.
	if err := c.convert(ctx, prepared.inspect); err != nil {
		return err
	}
	if _, err := c.dryRun(ctx); err != nil {
		return err
	}
	s.prepared[p.Namespace] = prepared
	return nil
}

// grant stores the grants of a project's own socket, and adds it to the sockets of earlier moves.
func (s *clusterSteps) grant(ctx context.Context, p *plan.Project) error {
	for _, g := range s.plan.Grants {
		var err error
		switch {
		case g.Proxy == p.Namespace:
			err = proxies.Grant(ctx, s.cluster, g.Proxy, g.Listed...)
		case slices.Contains(s.proxies, g.Proxy) && slices.Contains(g.Listed, p.Namespace):
			err = proxies.Grant(ctx, s.cluster, g.Proxy, p.Namespace)
		}
		if err != nil {
			return err
		}
	}

	if slices.Contains(s.plan.LogReaders(), p.Namespace) {
		return proxies.GrantLogs(ctx, s.cluster, p.Namespace)
	}
	return nil
}

func (s *clusterSteps) TakeBaseline(ctx context.Context, p *plan.Project) error {
	check := dockerjournal.PageCheck{Path: p.Manifest.Trial.CheckPath, Text: p.Manifest.Trial.CheckText}
	baseline, err := dockerjournal.TakeBaseline(ctx, s.cluster, p.Namespace, check)
	if len(baseline.Unchecked) > 0 {
		s.Printf("note: the check of %s does not cover: %s", p.Name, strings.Join(baseline.Unchecked, ", "))
	}
	return err
}

func (s *clusterSteps) Stop(ctx context.Context, containers []dockerengine.Container) error {
	if err := s.DisableRestarts(ctx, containers); err != nil {
		return err
	}
	_, err := s.Host.Stop(ctx, containers) // it warns about kills
	return err
}

func (s *clusterSteps) Start(ctx context.Context, projects []*plan.Project) error {
	// An interrupted apply would cancel its release, and leave the project half started. So the applies
	// are abandoned instead, and the cluster continues those that it has accepted.
	var printing sync.Mutex
	results := make(chan error, len(projects))
	for _, p := range projects {
		log := &lineWriter{mu: &printing, to: s.Session.Stderr, prefix: "  " + p.Name + ": ", done: ctx.Done()}
		go func() {
			err := s.prepared[p.Namespace].apply(context.WithoutCancel(ctx), log, p.Notes)
			if err != nil {
				err = prefixed(p.Name, err)
			}
			results <- err
		}()
	}

	// No apply may still be writing when the fallback deletes the project.
	var failures []error
	for range projects {
		select {
		case err := <-results:
			failures = append(failures, err)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return clierr.Join(failures)
}

// apply submits the release, and waits for it. log gets its progress, and the warnings that are not among
// the notes of the plan.
func (p *preparedProject) apply(ctx context.Context, log io.Writer, notes []string) error {
	// The version of a Job includes the time at which its volumes were imported.
	if slices.ContainsFunc(p.manifest.Project.Objects, compose.Object.IsJob) {
		if err := p.convert(ctx, p.inspect); err != nil {
			return err
		}
	}

	p.opt.Session.Redraw = log
	p.opt.Session.Stderr = newWarningFilter(p.opt.Session, log, notes)
	return project.Apply(ctx, p.opt, p.cluster, p.manifest, p.request())
}

func (s *clusterSteps) Judge(ctx context.Context, g *plan.Group) (dockerjournal.Verdict, error) {
	verdict, err := dockerjournal.Judge(ctx, s.cluster, g.Namespaces(), func(namespace, waitingFor string) {
		s.Printf("  %s", strings.TrimPrefix(namespace+": "+waitingFor, ": "))
	})
	if errors.Is(err, io.EOF) {
		return verdict, errors.New("the check ended without a result")
	}
	return verdict, err
}

func (s *clusterSteps) HandBack(ctx context.Context, records []*dockerproject.Project, reason string) error {
	return s.Host.HandBack(ctx, s.opt, s.cluster, records, reason)
}
