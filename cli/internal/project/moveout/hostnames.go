package moveout

import (
	"context"
	"slices"

	"github.com/moby/moby/api/types/container"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/inert"
)

// keepHostnames gives the containers that Compose has created the host names that their replicas have in skein,
// unless the file sets them. Programs such as RabbitMQ would otherwise miss their data.
func (c *command) keepHostnames(ctx context.Context, p *plan) error {
	containers, err := c.Engine.ProjectContainers(ctx, p.project.Name)
	if err != nil {
		return err
	}
	containers = slices.DeleteFunc(containers, func(c dockerengine.Container) bool { return dockerengine.IsOneOff(c) })
	slices.SortStableFunc(containers, func(a, b dockerengine.Container) int { return numberOf(a) - numberOf(b) })

	hostnames := map[string]string{}
	for _, m := range p.members {
		if m.live == nil || m.Keys != nil && m.Keys.Hostname != "" {
			continue
		}
		replicas := slices.DeleteFunc(slices.Clone(containers), func(c dockerengine.Container) bool { return dockerengine.Service(c) != m.Name })
		for index, name := range m.live.hostnames {
			if i := containerOf(index, m.live.indexes, m.replicas); i >= 0 && i < len(replicas) {
				hostnames[replicas[i].Name] = name
			}
		}
	}

	// A container that has run has files of its own, which version 0.7.0 did not take.
	containers = slices.DeleteFunc(containers, func(c dockerengine.Container) bool { return c.State.Status != container.StateCreated })
	return inert.SetHostnames(ctx, c.Engine, containers, hostnames)
}
