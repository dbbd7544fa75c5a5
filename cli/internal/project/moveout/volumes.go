package moveout

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/volumeswap"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

// A volume is a claim and its place in Docker. Until Docker is prepared, only a host path has a Path, and
// an anonymous volume has no Name.
type volume struct {
	dockerproject.Volume
	written string // a host path before its links were resolved
	replica int    // the position of an anonymous volume's container, from 0
	size    int64
	node    string // has the claim's data
	unused  bool   // no service in skein mounts it
	skipped bool
}

func (v volume) destination() string {
	switch {
	case v.Anonymous:
		return "the anonymous volume of " + v.Service + " at " + v.Target
	case v.Name != "":
		return "Docker's volume " + v.Name
	}
	return v.Path
}

func (v volume) isMountedBy(m dockerengine.Mount) bool {
	if v.written != "" {
		return volumeswap.Contains(v.written, m.Source) || volumeswap.Contains(v.Path, m.Source)
	}
	return v.Name != "" && m.Name == v.Name
}

// holds reports whether a described mount has the data of the volume.
func (v volume) holds(m compose.DescribedMount) bool {
	switch {
	case v.Anonymous:
		return m.Source == compose.AnonymousSource(v.Service, v.Target) || m.Kind == compose.MountVolume && m.Volume == ""
	case v.Name != "":
		return m.Kind == compose.MountVolume && m.Volume == v.Name
	}
	return m.Kind == compose.MountBind && volumeswap.Contains(v.written, m.Path)
}

func (p *plan) planVolumes(node string) error {
	for _, c := range p.claims {
		v, known := p.locateClaim(c)
		switch {
		case !known && p.isMounted(c.name):
			return p.edited("it has no place for volume %s", c.name)
		case !known && c.annotations[compose.SourceAnnotation] != "":
			p.warn("volume %s is not written, because the project no longer uses it", c.name)
		case !known:
		case c.volume.GetPhase() == "Lost", c.volume.GetNodeStatus() != "":
			return clierr.Failed(`run "skein explain pvc/`+c.name+` -n `+p.namespace+`"`, "volume %s cannot be read, because its node is down or its data is lost", c.name)
		default:
			p.volumes = append(p.volumes, v)
		}
	}

	p.warnDeletedClaims()

	for i := range p.members {
		if err := p.checkMounts(&p.members[i], node); err != nil {
			return err
		}
	}
	slices.Sort(p.inPlace)
	p.inPlace = slices.Compact(p.inPlace)
	return p.checkPaths()
}

// warnDeletedClaims names the data that skein has taken from this host, and no longer has. Docker would mount
// whatever it has kept from before.
func (p *plan) warnDeletedClaims() {
	taken := slices.Clone(p.record.Volumes)
	if p.placement != nil {
		for _, converted := range p.placement.Status.Volumes {
			taken = append(taken, dockerproject.Volume{Claim: converted.Claim, Path: converted.Path})
		}
	}

	warned := map[string]bool{}
	for _, entry := range taken {
		exists := slices.ContainsFunc(p.claims, func(c claim) bool { return c.name == entry.Claim })
		if exists || entry.Shared != "" || warned[entry.Claim] || !p.dockerMounts(entry) {
			continue
		}
		warned[entry.Claim] = true
		p.warn(`volume %s was deleted in skein, so Docker starts with older data or none; to recover it first, run "skein volume undelete %s -n %s"`,
			entry.Claim, entry.Claim, p.namespace)
	}
}

// dockerMounts reports whether a member would use the place of a claim that no longer exists.
func (p *plan) dockerMounts(entry dockerproject.Volume) bool {
	if entry.Anonymous {
		m := p.member(entry.Service)
		return m != nil && m.live == nil // a running service has a claim for each volume that it still uses
	}

	v := volume{Volume: entry, written: entry.Path}
	isInPlace := func(mount live.Mount) bool { return mount.HostPath == entry.Path }
	return slices.ContainsFunc(p.members, func(m member) bool {
		if m.live != nil && slices.ContainsFunc(m.live.mounts, isInPlace) {
			return false
		}
		return slices.ContainsFunc(m.Mounts, v.holds)
	})
}

func (p *plan) isMounted(claim string) bool {
	return slices.ContainsFunc(p.members, func(m member) bool {
		return m.live != nil && slices.ContainsFunc(m.live.mounts, func(mount live.Mount) bool { return mount.Claim == claim })
	})
}

// locateClaim reports false if Docker would not mount a claim's data.
func (p *plan) locateClaim(c claim) (v volume, known bool) {
	source := c.annotations[compose.SourceAnnotation]
	v = volume{Volume: dockerproject.Volume{Claim: c.name, Imported: true}, size: c.volume.GetUsedBytes(), node: c.volume.GetNode()}
	v.unused = len(p.services) > 0 && !p.isMounted(c.name)

	var converted []inplace.Volume
	if p.placement != nil {
		converted = p.placement.Status.Volumes
	}
	switch i := slices.IndexFunc(converted, func(other inplace.Volume) bool { return other.Claim == c.name }); {
	case i >= 0:
		v.setPath(converted[i].Path, converted[i].File)
		if aside := converted[i].Aside; aside != "" && !v.File && isLink(v.Path) { // its target was renamed
			v.Path = inplace.OriginalOf(aside)
		}
		return v, true
	case compose.IsLocal(source) && p.placement != nil:
		return v, false // it is from before the path was mounted in place
	case compose.IsLocal(source):
		v.setPath(compose.HostPath(source, p.place))
	case compose.IsAnonymous(source):
		v.Anonymous = true
		v.Service, v.Target = compose.AnonymousMount(source)
		v.replica = p.containerFor(v.Service, c)
		return v, v.replica >= 0
	default:
		v.Name = cmp.Or(compose.DockerVolume(source, p.project.Name), p.externalVolume(c.name))
	}

	if v.Name == "" && v.Path == "" {
		return v, false
	}
	return v, slices.ContainsFunc(p.project.Services, func(s compose.DescribedService) bool {
		return slices.ContainsFunc(s.Mounts, func(m compose.DescribedMount) bool {
			if v.written == "" {
				return v.holds(m)
			}
			// The project's users can annotate a claim, so only the file can select a path outside its directory.
			isInside := m.Path == v.written || volumeswap.Contains(p.project.Directory, v.written)
			isAbove := m.Kind == compose.MountBind && volumeswap.Contains(m.Path, v.written)
			return (v.holds(m) && isInside) || (isAbove && !v.unused)
		})
	})
}

// containerFor returns the position of the container that gets an anonymous volume among those of its service,
// or -1 if no replica uses it.
func (p *plan) containerFor(service string, c claim) int {
	m := p.member(service)
	if m == nil {
		return -1
	}
	index := mountopts.Replica(c.annotations)
	if m.live == nil {
		return containerOf(index, nil, m.replicas)
	}

	first := strings.TrimSuffix(c.name, mountopts.ReplicaClaim("", index))
	isOfAnyReplica := func(mount live.Mount) bool { return mount.Claim == first || strings.HasPrefix(mount.Claim, first+".") }
	if !slices.ContainsFunc(m.live.mounts, isOfAnyReplica) {
		return -1
	}
	return containerOf(index, m.live.indexes, m.replicas)
}

// setPath follows links, so that the data lands on the disk that the user has chosen. A file replaces its link.
func (v *volume) setPath(path string, isFile bool) {
	v.written = path
	v.File = isFile
	v.Path = resolveLinks(path)
	if isFile {
		v.Path = filepath.Join(resolveLinks(filepath.Dir(path)), filepath.Base(path))
	}
}

func isLink(path string) bool {
	_, err := os.Readlink(path)
	return err == nil
}

// resolveLinks follows the links in the part of a path that exists.
func resolveLinks(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(resolveLinks(parent), filepath.Base(path))
	}
	return path
}

// externalVolume returns Docker's name for a claim that does not record its source, or "".
func (p *plan) externalVolume(claim string) string {
	for _, s := range p.project.Services {
		var mounts []live.Mount
		if running := p.service(s.Name); running != nil {
			mounts = running.mounts
		}
		for _, m := range s.Mounts {
			isThere := slices.ContainsFunc(mounts, func(mount live.Mount) bool { return mount.Target == m.Target && mount.Claim == claim })
			if m.Volume != "" && (isThere || m.ExternalClaim == claim) {
				return m.Volume
			}
		}
	}
	return ""
}

func mountAt(mounts []compose.DescribedMount, target string) (compose.DescribedMount, bool) {
	if i := slices.IndexFunc(mounts, func(m compose.DescribedMount) bool { return m.Target == target }); i >= 0 {
		return mounts[i], true
	}
	return compose.DescribedMount{}, false
}

// checkMounts returns an error unless a service finds the same data in Docker as in skein.
func (p *plan) checkMounts(m *member, node string) error {
	var mounts []live.Mount
	if m.live != nil {
		mounts = m.live.mounts
	}
	for _, mount := range mounts {
		described, isDescribed := mountAt(m.Mounts, mount.Target)
		i := slices.IndexFunc(p.volumes, func(v volume) bool { return v.Claim == mount.Claim })
		switch {
		case i >= 0 && isDescribed && !p.volumes[i].holds(described), i >= 0 && !isDescribed && p.volumes[i].Name != "":
			return p.edited("service %s does not mount volume %s at %s", m.Name, mount.Claim, mount.Target)
		case mount.HostPath == "" || strings.HasPrefix(mount.HostPath, "/dev/") || isHostFile(mount.HostPath):
		case !isDescribed, described.Kind == compose.MountBind && resolveLinks(described.Path) != resolveLinks(mount.HostPath):
			return p.edited("service %s does not mount %s at %s", m.Name, mount.HostPath, mount.Target)
		case p.homeOf(m, node) != node && !mount.ReadOnly:
			return clierr.Failed("run the command on that node", "service %s has its data in %s on node %s", m.Name, mount.HostPath, p.homeOf(m, node))
		default:
			p.inPlace = append(p.inPlace, mount.HostPath)
		}
	}

	for _, described := range m.Mounts {
		if err := p.checkSource(m, described, node); err != nil {
			return err
		}
	}
	return p.checkImageVolumes(m)
}

// homeOf returns the node that has the host paths of a service, or unknown.
func (p *plan) homeOf(m *member, unknown string) string {
	switch {
	case p.placement != nil:
		return p.placement.Spec.Node
	case m.live != nil && m.live.node != "" && m.live.replicas == 1:
		return m.live.node
	}
	return unknown
}

// isHostFile reports whether every host has its own version of a path.
func isHostFile(path string) bool {
	return path == "/etc/localtime" || path == "/etc/timezone" || strings.HasSuffix(path, ".sock")
}

// checkSource refuses a host path that is missing, because Docker would mount an empty directory instead.
func (p *plan) checkSource(m *member, mount compose.DescribedMount, node string) error {
	isWritten := slices.ContainsFunc(p.volumes, func(v volume) bool {
		return v.written != "" && (v.holds(mount) || volumeswap.Contains(mount.Path, v.written))
	})
	if mount.Kind != compose.MountBind || isWritten || isHostFile(mount.Path) || !isMissing(mount.Path) {
		return nil
	}

	// A claim without a volume has never had data.
	isEmptyClaim := m.live != nil && slices.ContainsFunc(m.live.mounts, func(l live.Mount) bool { return l.Target == mount.Target && l.Claim != "" })
	if isEmptyClaim {
		return nil
	}
	hint := "copy it to this server"
	if home := p.homeOf(m, node); home != node && p.placement != nil {
		hint += ", or run the command on " + home
	}
	return clierr.Failed(hint, "service %s mounts %s, which does not exist here", m.Name, mount.Path)
}

// checkImageVolumes refuses a VOLUME inside a named volume. skein stores its data in that volume, but Docker
// would hide it below an empty anonymous one.
func (p *plan) checkImageVolumes(m *member) error {
	for _, target := range m.imageVolumes {
		_, isMounted := mountAt(m.Mounts, target)
		hasOwnClaim := slices.ContainsFunc(p.volumes, func(v volume) bool { return v.Anonymous && v.Service == m.Name && v.Target == target })
		if isMounted || hasOwnClaim {
			continue
		}

		for _, outer := range m.Mounts {
			rest, isBelow := strings.CutPrefix(target, outer.Target+"/")
			if !isBelow || outer.Kind == compose.MountMemory || outer.Kind == compose.MountBind && m.live == nil {
				continue
			}
			hint := "in the Compose file, also mount " + filepath.Join(outer.Path, rest) + " at " + target
			if outer.Kind != compose.MountBind {
				hint = "in the Compose file, also mount that volume at " + target + `, with "volume: {subpath: ` + rest + `}"`
			}
			return clierr.Failed(hint, "the image of service %s has the VOLUME %s, so Docker would hide that part of the mount at %s", m.Name, target, outer.Target)
		}
	}
	return nil
}

// checkPaths refuses a host path that cannot be replaced as a whole.
func (p *plan) checkPaths() error {
	for _, v := range p.volumes {
		if v.written == "" {
			continue
		}
		disk, err := volumeswap.DiskOf(v.Path)
		if err != nil {
			return err
		}
		if disk.MountPoint {
			return clierr.Failed("mount that file system elsewhere, and make the path a symbolic link to a directory in it",
				"%s is a mount point, so the data of volume %s cannot take its place", v.Path, v.Claim)
		}

		for _, path := range p.inPlace {
			if volumeswap.Contains(v.Path, resolveLinks(path)) {
				return clierr.Failed("move one of them out of the other", "the data of volume %s would replace %s, which is mounted in place", v.Claim, path)
			}
		}
	}
	return nil
}
