package moveout

import (
	"context"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/dockerlayers"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// releaseNames removes the inert containers of some projects. The guard creates them again after done, unless
// the projects have moved.
func (c *command) releaseNames(ctx context.Context, plans []*plan) (done func(), _ error) {
	var all []func()
	done = func() {
		for _, one := range all {
			one()
		}
	}

	for _, p := range plans {
		one, err := c.Originals.Release(ctx, c.Engine, p.namespace)
		if err != nil {
			done()
			return nil, notPrepared(ctx, p, err)
		}
		all = append(all, one)
	}
	return done, nil
}

// recreateOriginals gives Docker the containers that it had before the move in. Compose keeps them while they
// match its files, so they keep their host names.
func (c *command) recreateOriginals(ctx context.Context, p *plan) error {
	err := c.Originals.Recreate(ctx, c.Engine, p.namespace)
	if err == nil || p.obstacle != nil || ctx.Err() != nil {
		return err
	}
	c.Printf("note: Compose creates a new container, with a new host name: %v", err)
	return nil
}

// assignLayers begins to copy the files that the Pods have written outside their mounts. The containers are
// sorted by their number.
func (c *command) assignLayers(ctx context.Context, p *plan, containers []dockerengine.Container) error {
	if c.Layers == nil {
		return nil
	}

	var replicas []dockerlayers.Replica
	for _, container := range containers {
		service := dockerengine.Service(container)
		r := dockerlayers.Replica{Container: container, PodContainer: compose.Namespace(service), Digest: "docker/" + container.Image}
		if m := p.member(service); m != nil && m.image.InDocker == container.Image {
			r.Digest = m.image.Digest
		}
		replicas = append(replicas, r)
	}

	runs := func(uid string) bool {
		return slices.ContainsFunc(c.pods, func(pod corev1.Pod) bool { return string(pod.UID) == uid })
	}
	kept, err := c.Layers.Assign(ctx, p.namespace, replicas, runs)
	for _, dir := range kept {
		c.Printf("the files that an old container has written outside its mounts are kept for seven days in %s", dir)
	}
	if errors.Is(err, dockerlayers.ErrUnsupported) {
		return nil // warnAboutLayers has covered it
	}
	return err
}

// warnAboutLayers names the services whose files outside their mounts do not move.
func (c *command) warnAboutLayers(p *plan) {
	const lost = "the files that it has written outside its mounts stay in skein"
	for _, m := range p.members {
		switch {
		case c.Layers == nil || m.live == nil:
		case m.live.node != "" && m.live.node != c.Node:
			p.warn("service %s runs on node %s, so %s", m.Name, m.live.node, lost)
		case !c.Layers.IsSupported():
			p.warn("Docker's storage driver %s cannot take over service %s, so %s", c.Info.Driver, m.Name, lost)
		}
	}
}
