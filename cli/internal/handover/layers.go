package handover

import (
	"context"
	"fmt"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// DigestOf returns the digest under which ImportImages has stored the image of a container. For any other
// image, it returns a name that no Pod has.
func DigestOf(ctx context.Context, cluster *client.Cluster, requests []compose.ImageRequest, c dockerengine.Container) (string, error) {
	other := "docker/" + c.Image
	i := slices.IndexFunc(requests, func(r compose.ImageRequest) bool { return r.Service == dockerengine.Service(c) })
	if i < 0 {
		return other, nil
	}

	image, err := inspectImported(ctx, cluster, cluster.Namespace, requests[i].Reference, c.Image)
	if connect.CodeOf(err) == connect.CodeNotFound {
		return other, nil
	}
	return image.GetDigest(), err
}

// exportLayers gives Docker's containers the files that the Pods have written outside their mounts.
func (m *Move) exportLayers(ctx context.Context) error {
	if m.Layers == nil {
		return nil
	}
	for _, p := range m.Group {
		if p.Phase.Inward() && !p.SkeinRan {
			continue
		}
		if err := m.Layers.Export(ctx, p.Namespace); err != nil {
			return err
		}
	}
	return nil
}

// takeLayersBack reverses exportLayers. The guard may then make the containers inert again.
func (m *Move) takeLayersBack(ctx context.Context) error {
	if m.Layers == nil {
		return nil
	}
	for _, p := range m.Group {
		if err := m.Layers.TakeBack(ctx, p.Namespace); err != nil {
			return err
		}
		if !m.Originals.Has(p.Namespace) {
			continue
		}

		containers, err := m.Engine.ProjectContainers(ctx, p.Name)
		if err != nil {
			return err
		}
		if err := m.Originals.Update(ctx, m.Engine, p.Namespace, slices.DeleteFunc(containers, dockerengine.IsOneOff)); err != nil {
			return err
		}
	}
	return nil
}

// SaveOriginals stores the configuration of a group's containers, once their move has passed its check. It
// omits a container whose files skein lacks, because an earlier release has begun the move.
func (h *Host) SaveOriginals(ctx context.Context, group []*dockerproject.Project) error {
	for _, p := range group {
		containers, err := h.Engine.ProjectContainers(ctx, p.Name)
		if err != nil {
			return err
		}
		containers = slices.DeleteFunc(containers, func(c dockerengine.Container) bool { return !h.Layers.Has(p.Namespace, c) })

		if err := h.Originals.Save(ctx, h.Engine, p.Namespace, containers); err != nil {
			return fmt.Errorf("store the configuration of the containers of %s: %w", p.Name, err)
		}
	}
	return nil
}

// MakeInert replaces the originals of a group that has moved. The guard does that too, so a failure is
// only a warning.
func (h *Host) MakeInert(ctx context.Context, group []*dockerproject.Project) {
	for _, p := range group {
		if err := h.Originals.AwaitReplaced(ctx, h.Engine, p.Namespace); err != nil && ctx.Err() == nil {
			h.Session.Warn([]string{fmt.Sprintf(`do not run "docker compose up" for %s, because Docker still has its containers: %v`, p.Name, err)})
		}
	}
}

// ContainersOf returns a project's containers in Docker, and the originals of those that Docker lacks.
func (h *Host) ContainersOf(ctx context.Context, name, namespace string) ([]dockerengine.Container, error) {
	containers, err := h.Engine.ProjectContainers(ctx, name)
	if err != nil {
		return nil, err
	}
	return h.addOriginals(containers, namespace)
}

// WithOriginals adds the originals of all moved projects to Docker's containers. A later move needs their labels
// and networks, for example to list them for a proxy.
func (h *Host) WithOriginals(containers []dockerengine.Container, records []*dockerproject.Project) (_ []dockerengine.Container, err error) {
	for _, r := range records {
		if r.Node != h.Node || r.Phase != dockerproject.Moved {
			continue
		}
		containers, err = h.addOriginals(containers, r.Namespace)
		if err != nil {
			return nil, err
		}
	}
	return containers, nil
}

func (h *Host) addOriginals(containers []dockerengine.Container, namespace string) ([]dockerengine.Container, error) {
	originals, err := h.Originals.Originals(namespace)
	for _, o := range originals {
		exists := func(c dockerengine.Container) bool { return c.Name == o.Name && dockerengine.Project(c) != "" }
		if !slices.ContainsFunc(containers, exists) {
			containers = append(containers, o)
		}
	}
	return containers, err
}
