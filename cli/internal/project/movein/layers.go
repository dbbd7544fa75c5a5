package movein

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/container"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/dockerlayers"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/storage/layerstore"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// largeLayer is the size from which the plan names the files that a container has written outside its mounts.
const largeLayer = 10 << 20

// surveyLayers adds a note for each large layer of a candidate, and a problem if its layers cannot move.
func (h *host) surveyLayers(ctx context.Context, c *plan.Candidate) error {
	if h.Layers == nil || c.Interrupted(h.Node) {
		return nil
	}

	for _, one := range slices.DeleteFunc(slices.Clone(c.Containers), dockerengine.IsOneOff) {
		dir, err := h.Layers.Locate(ctx, one)
		if errors.Is(err, dockerlayers.ErrUnsupported) {
			text := "the files that its containers have written outside their mounts cannot move, because Docker uses the storage driver " + h.Info.Driver
			c.Problems = append(c.Problems, plan.Problem{Text: text, Hint: `switch Docker to "overlay2", which needs new containers`})
			return nil
		}
		if err != nil {
			return err
		}

		usage, err := layerstore.Measure(ctx, dir)
		if err != nil {
			return fmt.Errorf("measure the files of container %s: %w", one.Name, err)
		}
		if usage.Bytes >= largeLayer {
			c.Notes = append(c.Notes, fmt.Sprintf("%s has written %s outside its mounts, mostly in %s; these files move, but no backup has them, and an update discards them",
				one.Name, bytesize.Binary(usage.Bytes), usage.Where))
		}
	}
	return nil
}

// ImportLayers copies the files that a group's containers have written outside their mounts. final means
// that they have stopped.
func (s *clusterSteps) ImportLayers(ctx context.Context, g *plan.Group, final bool) error {
	for _, p := range g.Projects {
		var replicas []dockerlayers.Replica
		for _, c := range slices.DeleteFunc(slices.Clone(p.Containers), dockerengine.IsOneOff) {
			digest, err := handover.DigestOf(ctx, s.in(p.Namespace), p.Manifest.Images, c)
			if err != nil {
				return err
			}

			service := dockerengine.Service(c)
			index := p.ReplicaOf(c)
			if index < 0 { // no Pod takes its place
				digest = "docker/" + c.Image
			}
			replicas = append(replicas, dockerlayers.Replica{Container: c, PodContainer: compose.Namespace(service), Digest: digest, Index: max(index, 0)})
		}

		removed, err := s.removedReplicas(ctx, p)
		if err != nil {
			return err
		}
		if err := s.Layers.Import(ctx, p.Namespace, append(replicas, removed...), final); err != nil {
			return prefixed(p.Name, err)
		}
	}
	return nil
}

// removedReplicas returns the containers that an interrupted move has stopped, and that Docker has lost since,
// as in a prune.
func (s *clusterSteps) removedReplicas(ctx context.Context, p *plan.Project) (replicas []dockerlayers.Replica, _ error) {
	if !p.Interrupted(s.Node) {
		return nil, nil
	}

	next := map[string]int{}
	for _, entry := range p.Record.Containers {
		hasContainer := slices.ContainsFunc(p.Containers, func(c dockerengine.Container) bool { return dockerengine.Service(c) == entry.Service })
		if hasContainer || !entry.Running {
			continue
		}

		c := dockerengine.Container{ID: entry.ID, Image: entry.Image, Config: &container.Config{Labels: map[string]string{dockerengine.LabelService: entry.Service}}}
		digest, err := handover.DigestOf(ctx, s.in(p.Namespace), p.Manifest.Images, c)
		if err != nil {
			return nil, err
		}
		s.Session.Warn([]string{"the container " + entry.Name + " was removed, so its files outside mounts may lack the last changes"})
		replicas = append(replicas, dockerlayers.Replica{Container: c, PodContainer: compose.Namespace(entry.Service), Digest: digest, Index: next[entry.Service], Removed: true})
		next[entry.Service]++
	}
	return replicas, nil
}
