package plan

import (
	"cmp"
	"slices"

	"github.com/moby/moby/api/types/mount"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/volumeswap"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/inplace"
)

// A volume moves with the projects that write to it: into a claim if there is one, and into a host directory
// if there are several. Every reader uses Docker's path, which shows the data on both sides.

// An access is how a project or a container mounts a volume.
type access int

const (
	noAccess access = iota
	reads
	writes
)

// planNamed plans the mount of a named volume that Docker stores itself.
func (p *Project) planNamed(in *Input, service string, m compose.DescribedMount, volume DockerVolume) {
	source := "volume " + volume.Name
	holder, held := p.holderOf(in, volume.Name)
	isReader := p.accessTo(volume.Name) == reads

	switch {
	case holder != nil && !(isReader && held.View):
		p.refuse(`move that project back with "`+holder.MoveOutCommand()+`", and then move both together`,
			"the volume %s has moved to skein with project %s", volume.Name, holder.Name)
	case holder != nil, isReader && p.hasOtherOwner(in, volume.Name):
		p.share(volume.Name, volume.Mountpoint)
		p.addMount(service, source, "is read from %s", volume.Mountpoint)
	case len(writersOf(in, volume.Name)) > 1:
		if volume.Shared.Exists {
			p.refuse("move that directory away", "the volume %s would become %s, which exists", volume.Name, volume.Shared.Path)
		}
		p.share(volume.Name, volume.Shared.Path)
		p.addImport(in, source, volume, Import{Volume: dockerproject.Volume{Shared: volume.Shared.Path, Service: service, Target: m.Target}})
	default:
		claim := cmp.Or(m.ExternalClaim, p.claimOf(m.Source))
		p.addImport(in, source, volume, Import{Volume: dockerproject.Volume{Claim: claim, Service: service, Target: m.Target}, External: m.ExternalClaim != ""})
	}
}

func (p *Project) share(volume, path string) {
	shared := inplace.SharedVolume{Name: compose.VolumeSource(volume, p.Name), Path: path}
	if !slices.Contains(p.SharedVolumes, shared) {
		p.SharedVolumes = append(p.SharedVolumes, shared)
	}
}

// holderOf returns the record of another project with which skein has taken a volume, and its entry.
func (p *Project) holderOf(in *Input, volume string) (*dockerproject.Project, dockerproject.Volume) {
	for _, r := range in.Records {
		if r.Node != in.Node || r.Namespace == p.Namespace || r.Phase.Owner() == dockerproject.OwnerDocker {
			continue
		}
		if i := slices.IndexFunc(r.Volumes, func(v dockerproject.Volume) bool { return v.Name == volume }); i >= 0 {
			return r, r.Volumes[i]
		}
	}
	return nil, dockerproject.Volume{}
}

// accessTo returns how the active services in the files mount a named volume.
func (c *Candidate) accessTo(volume string) (most access) {
	if c.Description == nil {
		for _, container := range c.Containers {
			most = max(most, accessOf(container, volume))
		}
		return most
	}

	for _, service := range c.Description.Services {
		for _, m := range service.Mounts {
			switch {
			case service.Inactive || m.Volume != volume:
			case m.ReadOnly:
				most = max(most, reads)
			default:
				return writes
			}
		}
	}
	return most
}

// accessOf returns how a container mounts a volume by its name.
func accessOf(c dockerengine.Container, volume string) (most access) {
	for _, m := range c.Mounts {
		switch {
		case m.Name != volume:
		case m.RW:
			return writes
		default:
			most = reads
		}
	}
	return most
}

// writersOf returns the selected projects that write to a named volume.
func writersOf(in *Input, volume string) []*Candidate {
	return slices.DeleteFunc(slices.Clone(in.Candidates), func(c *Candidate) bool { return c.accessTo(volume) != writes })
}

// hasOtherOwner reports whether a volume that the project only reads belongs to something else. Without any
// writer, it belongs to the first of its readers.
func (p *Project) hasOtherOwner(in *Input, volume string) bool {
	for _, other := range in.Candidates {
		isEarlierReader := other.accessTo(volume) == reads && other.Name < p.Name
		if other.accessTo(volume) == writes || isEarlierReader {
			return true
		}
	}
	return slices.ContainsFunc(in.Containers, func(c dockerengine.Container) bool {
		return !isSelected(in, c) && !dockerengine.IsOneOff(c) && accessOf(c, volume) == writes && (c.State.Running || dockerengine.Project(c) != "")
	})
}

// hasReaders reports whether another project or a container depends on the view of a volume.
func (p *Project) hasReaders(in *Input, volume string) bool {
	inFiles := slices.ContainsFunc(in.Candidates, func(other *Candidate) bool { return other.Name != p.Name && other.accessTo(volume) != noAccess })
	return inFiles || slices.ContainsFunc(in.Containers, func(c dockerengine.Container) bool {
		return !hasContainer(p.Source, c) && accessOf(c, volume) != noAccess
	})
}

func isSelected(in *Input, c dockerengine.Container) bool {
	return slices.ContainsFunc(in.Candidates, func(candidate *Candidate) bool { return hasContainer(candidate.Source, c) })
}

// checkOtherContainers refuses to take a volume from a container that would lose the right to write, or would
// keep reading an outdated copy.
func (p *Project) checkOtherContainers(in *Input, v Import) {
	for _, c := range in.Containers {
		moves := isSelected(in, c)
		use := pathAccessOf(in, c, v)
		followsMove := hasContainer(p.Source, c) || moves && !v.Anonymous
		if !followsMove {
			use = max(use, accessOf(c, v.Name))
		}

		switch {
		case use == writes && (c.State.Running || moves):
			p.refuse(writerHint(c, moves), "%s can write to the volume %s, which would be read-only for it", describeContainer(c), v.Name)
		case use == writes:
			p.note("%s is stopped, and will find the volume %s read-only", describeContainer(c), v.Name)
		case use == reads && v.Copied && c.State.Running && !hasContainer(p.Source, c):
			p.refuse(`run "docker stop `+textutil.ShellQuote(c.Name)+`", and start it again after the move`,
				"%s reads the volume %s, and would keep its old files, because the volume is copied", describeContainer(c), v.Name)
		}
	}
}

func writerHint(c dockerengine.Container, moves bool) string {
	const readOnly = `if it only reads, as a backup does, add ":ro" to its mount`
	if moves || dockerengine.Project(c) == "" {
		return readOnly
	}
	return "move both projects in one command; " + readOnly
}

// pathAccessOf returns how a container mounts the directory of one volume as a host path.
func pathAccessOf(in *Input, c dockerengine.Container, v Import) (most access) {
	for _, m := range c.Mounts {
		isParent := m.Source == in.VolumeRoot+"/"+v.Name
		switch {
		case m.Type != mount.TypeBind, !isParent && !volumeswap.Contains(v.Path, m.Source):
		case m.RW:
			return writes
		default:
			most = reads
		}
	}
	return most
}

// sharesVolume reports whether one project uses a volume that moves with the other.
func sharesVolume(a, b *Project) bool {
	uses := func(p *Project, imports []Import) bool {
		return slices.ContainsFunc(imports, func(v Import) bool { return !v.Anonymous && p.accessTo(v.Name) != noAccess })
	}
	return uses(a, b.Imports) || uses(b, a.Imports)
}

// holdBackWriters refuses the projects that write to a volume together with one that cannot move. It reports
// whether it has found any.
func holdBackWriters(in *Input, projects []*Project) (found bool) {
	for _, p := range projects {
		if len(p.Problems) > 0 || p.Interrupted(in.Node) {
			continue
		}

		for _, v := range p.Imports {
			i := slices.IndexFunc(projects, func(other *Project) bool {
				return other != p && len(other.Problems) > 0 && other.accessTo(v.Name) == writes
			})
			if i >= 0 {
				p.refuse("", "it shares the volume %s with %s, which cannot move", v.Name, projects[i].Name)
				found = true
			}
		}
	}
	return found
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
