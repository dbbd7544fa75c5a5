package movein

import (
	"context"
	"errors"
	"fmt"
	"slices"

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

	for _, container := range slices.DeleteFunc(slices.Clone(c.Containers), dockerengine.IsOneOff) {
		dir, err := h.Layers.Locate(ctx, container)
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
			return fmt.Errorf("measure the files of container %s: %w", container.Name, err)
		}
		if usage.Bytes >= largeLayer {
			c.Notes = append(c.Notes, fmt.Sprintf("%s has written %s outside its mounts, mostly in %s; these files move, but no backup has them, and an update discards them",
				container.Name, bytesize.Binary(usage.Bytes), usage.Where))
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

		if err := s.Layers.Import(ctx, p.Namespace, replicas, final); err != nil {
			return prefixed(p.Name, err)
		}
	}
	return nil
}
