package inert

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// SetHostnames creates those of a project's containers again that lack their entry in hostnames, which is keyed
// by their names. Docker cannot change a host name, and an override file would make Compose replace the
// container at its next "up". The containers must not run. They lose their files and their restart policies.
//
// After an interruption, a container may be missing, and Compose must create it first.
func SetHostnames(ctx context.Context, engine *dockerengine.Client, containers []dockerengine.Container, hostnames map[string]string) error {
	differs := func(c dockerengine.Container) bool {
		mode := c.HostConfig.NetworkMode
		hasOwnName := !mode.IsHost() && !mode.IsContainer()
		return hasOwnName && hostnames[c.Name] != "" && hostnames[c.Name] != c.Config.Hostname
	}
	if !slices.ContainsFunc(containers, differs) {
		return nil
	}

	var pending []*original
	for _, c := range containers {
		o, err := describe(ctx, engine, c)
		if err != nil {
			return err
		}
		pending = append(pending, o)
	}

	// A container that refers to the ID of a replaced one is replaced too.
	replaced := map[string]bool{}
	for len(pending) > 0 {
		awaitsPeer := func(o *original) bool {
			return slices.ContainsFunc(pending, func(other *original) bool { return o.usesPeer(other.Container.Name) })
		}
		next := max(slices.IndexFunc(pending, func(o *original) bool { return !awaitsPeer(o) }), 0)
		o := pending[next]
		pending = slices.Delete(pending, next, next+1)

		c := o.Container
		if differs(c) {
			c.Config.Hostname = hostnames[c.Name]
		} else if !slices.ContainsFunc(slices.Collect(maps.Keys(replaced)), o.usesPeer) {
			continue
		}
		if err := o.createAgain(ctx, engine); err != nil {
			return fmt.Errorf("set the host name of the container %s: %w", c.Name, err)
		}
		replaced[c.Name] = true
	}
	return nil
}

func (o *original) usesPeer(name string) bool {
	return slices.Contains(slices.Collect(maps.Values(o.Peers)), name)
}

func (o *original) createAgain(ctx context.Context, engine *dockerengine.Client) error {
	reference, id, err := o.findImage(ctx, engine)
	if err != nil {
		return err
	}
	if id == "" {
		return fmt.Errorf("the image %s is missing", o.Container.Config.Image)
	}

	if err := remove(ctx, engine, o.Container); err != nil {
		return err
	}
	return o.create(ctx, engine, reference, id)
}
