package plan

import (
	"fmt"
	"slices"

	"github.com/moby/moby/api/types/mount"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/volumeswap"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

// checkSharing refuses to copy a volume that something else uses, because the two copies would diverge.
func (p *Project) checkSharing(in *Input, v Import) {
	for _, r := range in.Records {
		copied := slices.ContainsFunc(r.Volumes, func(other dockerproject.Volume) bool { return other.Name == v.Name })
		isLive := r.Node == in.Node && r.Phase != dockerproject.Returned
		if copied && isLive && r.Namespace != p.Namespace {
			p.refuse(`move that project back with "`+r.MoveOutCommand()+`", and then share a host directory instead`,
				"the volume %s is stale, because it has moved to skein with project %s", v.Name, r.Name)
			return
		}
	}

	shared := false
	refuse := func(user string) {
		shared = true
		p.refuse("remove the other mount; or stop both, copy "+v.Path+` to a new host directory with "cp -a", and mount that in both`,
			"the volume %s is shared with %s, but a volume in skein belongs to one project", v.Name, user)
	}
	for _, c := range in.Containers {
		mountsByName := slices.ContainsFunc(c.Mounts, func(m dockerengine.Mount) bool { return m.Name == v.Name })
		selected := slices.ContainsFunc(in.Candidates, func(other *Candidate) bool { return hasContainer(other.Source, c) })

		switch isOther := mountsByName && !hasContainer(p.Source, c); {
		case !isOther && !bindsVolume(in, c, v):
		case c.State.Running || selected:
			refuse(describeContainer(c))
		default:
			p.note("%s is stopped, and will see stale data in the volume %s", describeContainer(c), v.Name)
		}
	}

	for _, other := range in.Candidates {
		if !shared && other.Name != p.Name && other.declares(v.Name) { // for a service without a container
			refuse("project " + other.Name)
		}
	}
}

// bindsVolume reports whether a container mounts the directory of one volume as a host path.
func bindsVolume(in *Input, c dockerengine.Container, v Import) bool {
	return slices.ContainsFunc(c.Mounts, func(m dockerengine.Mount) bool {
		isParent := m.Source == in.VolumeRoot+"/"+v.Name
		return m.Type == mount.TypeBind && (isParent || volumeswap.Contains(v.Path, m.Source))
	})
}

// declares reports whether an active service in the files mounts a named volume.
func (c *Candidate) declares(volume string) bool {
	if c.Description == nil {
		return false
	}
	return slices.ContainsFunc(c.Description.Services, func(service compose.DescribedService) bool {
		return !service.Inactive && slices.ContainsFunc(service.Mounts, func(m compose.DescribedMount) bool { return m.Volume == volume })
	})
}

// describeStaleMounts finds the containers that mount all of Docker's volumes, as backup programs do. It
// ignores a mount of /, which is usual for monitoring.
func (p *Plan) describeStaleMounts(in *Input, moving []*Project) {
	copies := slices.ContainsFunc(moving, func(project *Project) bool { return len(project.Imports) > 0 })
	copied := slices.ContainsFunc(in.Records, func(r *dockerproject.Project) bool {
		return r.Node == in.Node && r.Phase == dockerproject.Moved && len(r.Volumes) > 0
	})
	if !copies && !copied {
		return
	}

	for _, c := range in.Containers {
		for _, m := range c.Mounts {
			hasVolumes := m.Type == mount.TypeBind && m.Source != "/" && volumeswap.Contains(m.Source, in.VolumeRoot)
			if hasVolumes && c.State.Running {
				p.Stale = append(p.Stale, fmt.Sprintf("%s mounts %s, where the volumes of moved projects are stale. If it backs them up, schedule skein's backup instead.",
					describeContainer(c), m.Source))
			}
		}
	}
}

func hasContainer(s *Source, c dockerengine.Container) bool {
	return slices.ContainsFunc(s.Containers, func(own dockerengine.Container) bool { return own.ID == c.ID })
}

func describeContainer(c dockerengine.Container) string {
	if dockerengine.Project(c) == "" {
		return "the container " + c.Name
	}
	return dockerengine.Service(c) + " of project " + dockerengine.Project(c)
}
