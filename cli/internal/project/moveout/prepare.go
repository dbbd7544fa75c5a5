package moveout

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/cli/internal/handover"
	"github.com/skein-dev/skein/cli/internal/volumeswap"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/composenet"
)

// prepare gives Docker a project's images, and lets it create the containers without starting them. It
// returns the journal of the move, which is not yet stored.
func (c *command) prepare(ctx context.Context, p *plan) (*dockerproject.Project, error) {
	c.Printf("preparing Docker for %s", p.namespace)
	if p.obstacle == nil || c.Originals.Has(p.namespace) {
		createErr := c.createContainers(ctx, p)
		yieldErr := c.yieldSharedTags(ctx, p) // also a failed attempt may have taken them
		if err := cmp.Or(createErr, yieldErr); err != nil {
			return nil, err
		}
	}

	containers, err := c.Engine.ProjectContainers(ctx, p.project.Name)
	if err != nil {
		return nil, err
	}
	containers = slices.DeleteFunc(containers, func(c dockerengine.Container) bool {
		return dockerengine.IsOneOff(c) || p.project.Service(dockerengine.Service(c)) == nil
	})
	slices.SortStableFunc(containers, func(a, b dockerengine.Container) int { return cmp.Compare(numberOf(a), numberOf(b)) })

	if err := c.assignLayers(ctx, p, containers); err != nil {
		return nil, err
	}

	record := p.record
	record.Spec = dockerproject.Spec{
		Phase: dockerproject.OutPreparing, Node: c.Node, Name: p.project.Name, EngineRoot: c.Info.DockerRootDir,
		Directory: p.project.Directory, Files: p.project.Files, Profiles: p.input.Profiles,
	}
	for _, file := range p.input.EnvFiles {
		record.EnvFiles = append(record.EnvFiles, absolute(file))
	}
	record.Containers, err = p.recordContainers(containers)
	if err != nil {
		return nil, err
	}

	for _, v := range p.volumes {
		if err := c.resolveVolume(ctx, p, &v, containers); err != nil {
			return nil, err
		}
		record.Volumes = append(record.Volumes, v.Volume)
	}

	// Docker does not sync its images, and would lose them in a power cut during the move.
	if err := volumeswap.SyncFileSystem(dockerengine.ImageRoot(c.Info, dockerengine.ContainerdConfig)); err != nil {
		return nil, err
	}
	return &record, volumeswap.SyncFileSystem(c.Info.DockerRootDir)
}

func numberOf(c dockerengine.Container) int {
	n, _ := strconv.Atoi(c.Config.Labels[dockerengine.LabelNumber]) // Compose sets it
	return n
}

func (c *command) createContainers(ctx context.Context, p *plan) error {
	if p.obstacle == nil {
		if err := p.writeEnvFiles(); err != nil {
			return err
		}
	}
	for _, e := range p.images {
		if err := c.giveImage(ctx, p, e); err != nil {
			return err
		}
	}

	// Compose would give a missing network another subnet.
	networks, err := handover.Networks(ctx, c.cluster, p.namespace, p.project.ExternalNetworks...)
	if err != nil {
		return err
	}
	for _, name := range p.project.ExternalNetworks {
		networks = append(networks, composenet.Docker{Name: name}) // it exists by then if it has a record
	}
	if err := c.RestoreNetworks(ctx, networks); err != nil {
		return err
	}

	for _, v := range p.volumes {
		if slices.Contains(p.project.ExternalVolumes, v.Name) {
			if _, err := c.Engine.CreateVolume(ctx, dockerengine.Volume{Name: v.Name}); err != nil {
				return err
			}
		}
	}

	if err := c.recreateOriginals(ctx, p); err != nil || p.obstacle != nil {
		return err
	}
	if err := c.runCompose(ctx, p, p.createCommand()...); err != nil {
		return err
	}
	return c.keepHostnames(ctx, p)
}

func (c *command) giveImage(ctx context.Context, p *plan, e *handover.Export) error {
	if !strings.Contains(e.Tag, "@") {
		return c.GiveImage(ctx, handover.In(c.cluster, p.namespace), e)
	}

	// Docker knows a digest only of an image that it has pulled.
	found, err := c.Engine.Image(ctx, e.Tag)
	if dockerengine.IsNotFound(err) && p.obstacle == nil {
		i := slices.IndexFunc(p.members, func(m member) bool { return m.image == e })
		if err := c.runCompose(ctx, p, "pull", "--quiet", p.members[i].Name); err != nil {
			return err
		}
		found, err = c.Engine.Image(ctx, e.Tag)
	}
	e.InDocker = found.ID
	return err
}

// recordContainers returns the journal's entries. The containers are sorted by their number.
func (p *plan) recordContainers(containers []dockerengine.Container) ([]dockerproject.Container, error) {
	entries := handover.RecordContainers(&p.record, containers)
	count := map[string]int{}
	for i := range entries {
		entry := &entries[i]
		m := p.member(entry.Service)
		entry.Running = m != nil && count[entry.Service] < m.replicas
		entry.Unready = m != nil && m.live != nil && m.live.unready
		count[entry.Service]++

		// An original was created again without its policy.
		sameName := func(old dockerproject.Container) bool { return old.Name == entry.Name }
		if i := slices.IndexFunc(p.record.Containers, sameName); i >= 0 && p.obstacle != nil && !entry.Restart.Restarts() {
			entry.Restart = p.record.Containers[i].Restart
		}

		// The node turns off the policy of a container as soon as Compose has created it.
		if m != nil && m.Restart != "" {
			entry.Restart = dockerproject.RestartPolicy{Name: m.Restart, MaxRetries: m.MaxRetries}
		}

		if entry.Running && entry.Image != m.image.InDocker {
			return nil, fmt.Errorf("container %s has another image than skein runs", entry.Name)
		}
	}

	for _, m := range p.members {
		if count[m.Name] == 0 && p.obstacle != nil {
			return nil, p.edited("skein has changed the image of service %s", m.Name)
		}
		if count[m.Name] == 0 {
			return nil, fmt.Errorf("service %s has no container", m.Name)
		}
	}
	return entries, nil
}

// resolveVolume sets the Path of one of Docker's volumes, and the Name of an anonymous one.
func (c *command) resolveVolume(ctx context.Context, p *plan, v *volume, containers []dockerengine.Container) error {
	if v.Anonymous {
		replicas := slices.DeleteFunc(slices.Clone(containers), func(c dockerengine.Container) bool { return dockerengine.Service(c) != v.Service })
		var mounts []dockerengine.Mount
		if v.replica < len(replicas) {
			mounts = replicas[v.replica].Mounts
		}
		i := slices.IndexFunc(mounts, func(m dockerengine.Mount) bool { return m.Type == "volume" && m.Destination == v.Target })
		if i < 0 {
			return fmt.Errorf("the container of service %s has no volume at %s for the data of %s", v.Service, v.Target, v.Claim)
		}
		v.Name = mounts[i].Name
	}
	if v.Name == "" {
		return nil
	}

	found, err := c.Engine.Volume(ctx, v.Name)
	if dockerengine.IsNotFound(err) { // only an inactive service mounts it
		labels := map[string]string{dockerengine.LabelProject: p.project.Name, dockerengine.LabelVolume: strings.TrimPrefix(v.Name, p.project.Name+"_")}
		found, err = c.Engine.CreateVolume(ctx, dockerengine.Volume{Name: v.Name, Labels: labels})
	}
	v.Path = resolveLinks(found.Mountpoint)
	return err
}
