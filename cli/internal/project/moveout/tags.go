package moveout

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// In skein, each project has its own image for a tag. Docker has one for all. A container keeps its image until
// "docker compose up" recreates it from the tag.

// warnSharedTags names another user of each tag that has a different image for it.
func (c *command) warnSharedTags(p *plan, containers []dockerengine.Container) {
	for _, e := range p.images {
		var users []string
		for _, container := range p.otherUsers(e, containers) {
			if container.State.Running {
				users = append(users, "container "+container.Name)
			}
		}
		for _, other := range c.planned {
			if slices.ContainsFunc(other.images, func(o *handover.Export) bool { return o.Tag == e.Tag && o.Digest != e.Digest }) {
				users = append(users, "project "+other.namespace)
			}
		}

		if len(users) > 0 {
			p.warn(`%s runs another version of %s than project %s; each keeps its own until "docker compose up" gives it the newer one`,
				users[0], e.Tag, p.namespace)
		}
	}
}

// otherUsers returns the containers of other projects that have a different image for a tag.
func (p *plan) otherUsers(e *handover.Export, containers []dockerengine.Container) (users []dockerengine.Container) {
	if strings.Contains(e.Tag, "@") {
		return nil
	}
	for _, c := range containers {
		if dockerengine.Project(c) != p.project.Name && compose.NormalizeImage(c.Config.Image) == e.Tag && c.Image != e.InDocker {
			users = append(users, c)
		}
	}
	return users
}

// yieldSharedTags leaves each tag at the newest image that a container has for it, because an older program may be
// unable to read that container's data. It must follow the creation of the project's containers.
func (c *command) yieldSharedTags(ctx context.Context, p *plan) error {
	containers, err := c.Engine.Containers(ctx)
	if err != nil {
		return err
	}

	for _, e := range p.images {
		newest, err := c.newestUser(ctx, e, p.otherUsers(e, containers))
		if err != nil {
			return err
		}
		if newest == nil {
			continue
		}

		if err := c.Engine.Tag(ctx, newest.Image, e.Tag); err != nil {
			return err
		}
		c.Printf(`note: the tag %s names the newer image of container %s, which "docker compose up" would also give to project %s`, e.Tag, newest.Name, p.namespace)
	}
	return nil
}

// newestUser returns nil unless a container's image was built after the exported one.
func (c *command) newestUser(ctx context.Context, e *handover.Export, users []dockerengine.Container) (newest *dockerengine.Container, _ error) {
	if len(users) == 0 || e.InDocker == "" {
		return nil, nil
	}
	latest, err := c.builtAt(ctx, e.InDocker)
	if err != nil {
		return nil, err
	}

	for i := range users {
		built, err := c.builtAt(ctx, users[i].Image)
		if err != nil {
			return nil, err
		}
		if built.After(latest) {
			latest = built
			newest = &users[i]
		}
	}
	return newest, nil
}

// builtAt returns the zero time for an image that was deleted, or that records none.
func (c *command) builtAt(ctx context.Context, id string) (time.Time, error) {
	image, err := c.Engine.Image(ctx, id)
	if dockerengine.IsNotFound(err) {
		return time.Time{}, nil
	}
	built, _ := time.Parse(time.RFC3339Nano, image.Created) // see above
	return built, err
}
