package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/internal/project/mountopts"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// planMounts decides where the data of each mount goes.
func (p *Project) planMounts(in *Input) {
	if p.hasTakenVolumes(in) {
		p.planRecorded()
		p.checkRecorded(in)
		return
	}

	p.SharedVolumes = []inplace.SharedVolume{}
	for _, service := range p.Description.Services {
		if service.Inactive {
			continue
		}
		for _, m := range service.Mounts {
			p.planDeclared(in, service.Name, m)
		}
		for _, c := range p.containersOf(service.Name) {
			p.planAnonymous(in, &service, c)
		}
	}

	for _, service := range p.Description.Services {
		if service.Inactive {
			p.checkInactive(in, &service)
		} else {
			p.checkUnclaimed(in, &service)
		}
	}
	if p.Interrupted(in.Node) && p.Record.Attempt != "" {
		p.keepRecorded()
	}
}

// keepRecorded adds the volumes that Docker no longer describes, as after "docker compose down" during an
// interruption. The move then takes such a volume, or fails if it was deleted.
func (p *Project) keepRecorded() {
	for _, v := range p.Record.Volumes {
		isPlanned := slices.ContainsFunc(p.Imports, func(other Import) bool { return other.Claim == v.Claim && other.Shared == v.Shared })
		isActive := slices.ContainsFunc(p.Description.Services, func(s compose.DescribedService) bool { return s.Name == v.Service && !s.Inactive })
		if !isPlanned && isActive {
			p.addRecorded(v)
		}
	}
}

// hasTakenVolumes reports whether an interrupted move may have renamed volumes, so that Docker no longer
// describes them.
func (p *Project) hasTakenVolumes(in *Input) bool {
	return p.Interrupted(in.Node) && p.Record.Phase != dockerproject.InStopping
}

// planRecorded continues with the volumes of an interrupted move.
func (p *Project) planRecorded() {
	if p.Record.Phase == dockerproject.InImporting && p.Record.Attempt == "" {
		p.refuse("", "an earlier version of skein has begun the move, and has not recorded its volumes")
	}

	for _, v := range p.Record.Volumes {
		p.addRecorded(v)
	}
}

func (p *Project) addRecorded(v dockerproject.Volume) {
	source := "volume " + v.Name
	if v.Anonymous {
		source = "anonymous volume " + v.Target
	}
	if v.Claim != "" && !p.hasClaim(v.Claim) {
		p.refuse("", "the claim of the %s was deleted", source)
	}

	p.Mounts = slices.DeleteFunc(p.Mounts, func(m Mount) bool { return m.Service == v.Service && m.Source == source })
	p.addMount(v.Service, source, "moves as planned before the interruption")
	p.Imports = append(p.Imports, Import{Volume: v})
}

// checkRecorded refuses to start a service without a volume that the interrupted move did not include.
func (p *Project) checkRecorded(in *Input) {
	check := func(source string, isEntry func(dockerproject.Volume) bool) {
		if !slices.ContainsFunc(p.Record.Volumes, isEntry) {
			p.refuse("", "skein lacks the data of the %s, and cannot add it to an interrupted move", source)
		}
	}

	for _, service := range p.Description.Services {
		if service.Inactive {
			continue
		}
		for _, m := range service.Mounts {
			volume, exists := in.Volumes[m.Volume]
			if exists && m.Kind == compose.MountVolume && !volume.Empty && !p.isShared(m.Volume) {
				check("volume "+m.Volume, func(v dockerproject.Volume) bool { return v.Name == m.Volume })
			}
		}
		for _, c := range p.running(service.Name) {
			for _, m := range anonymousMounts(c) {
				if p.claimOf(compose.AnonymousSource(service.Name, targetOf(m))) != "" {
					check("anonymous volume "+targetOf(m), func(v dockerproject.Volume) bool { return v.Service == service.Name && v.Target == targetOf(m) })
				}
			}
		}
	}
}

// isShared reports whether the stored placement has a host path for a named volume.
func (p *Project) isShared(volume string) bool {
	placement := p.Manifest.Placement
	return placement != nil && placement.Spec.SharedPath(compose.VolumeSource(volume, p.Name)) != ""
}

func (p *Project) addMount(service, source, format string, args ...any) {
	m := Mount{Service: service, Source: source, Outcome: fmt.Sprintf(format, args...)}
	if !slices.Contains(p.Mounts, m) {
		p.Mounts = append(p.Mounts, m)
	}
}

// planDeclared plans an entry of the file, unless it is an anonymous volume.
func (p *Project) planDeclared(in *Input, service string, m compose.DescribedMount) {
	volume, exists := in.Volumes[m.Volume]
	attaches := volume.Options["type"] != "" || volume.Options["device"] != ""
	source := "volume " + m.Volume

	switch {
	case m.Kind == compose.MountBind:
		p.addMount(service, m.Path, "%s", p.bindOutcome(service, m))
	case m.Volume == "":
	case m.Kind == compose.MountMemory && p.countUsers(m.Volume) > 1:
		p.refuse(`remove the volume's driver_opts, and run "docker compose down" and "docker compose up -d"`,
			"several services share the tmpfs volume %s, but in skein each would have its own", m.Volume)
	case m.Kind == compose.MountMemory:
		p.addMount(service, source, "starts empty, in memory")
	case m.Kind == compose.MountAttached && exists && volume.Options["device"] != m.Path:
		p.refuse("make its driver_opts match \"docker volume inspect "+m.Volume+"\"", "the file attaches %s as the volume %s, but Docker does not", m.Path, m.Volume)
	case m.Kind == compose.MountAttached:
		p.addMount(service, source, "stays at %s", strings.TrimPrefix(m.Path, ":"))
	case !exists && m.ExternalClaim != "":
		p.refuse("", "the external volume %s does not exist in Docker", m.Volume)
	case !exists && p.hasClaim(p.claimOf(m.Source)):
		p.addMount(service, source, "keeps its claim in skein; Docker does not have it")
	case !exists:
		p.addMount(service, source, "starts empty; Docker does not have it")
	case volume.Driver != "local" || attaches: // its directory has the files only while a container runs
		p.refuse("mount that storage on the host, and bind-mount the directory", "the volume %s is not stored by Docker itself, so skein cannot take it", m.Volume)
	default:
		p.planNamed(in, service, m, volume)
	}
}

func (p *Project) bindOutcome(service string, m compose.DescribedMount) string {
	for _, placed := range p.Manifest.Placed {
		if placed.Service == service && placed.Target == m.Target && m.ReadOnly {
			return "stays in place, read-only"
		}
		if placed.Service == service && placed.Target == m.Target {
			return "stays in place"
		}
	}

	switch {
	case m.Copied:
		return "is stored in the cluster; apply copies edits"
	case m.Path == "/etc/localtime" || m.Path == "/etc/timezone":
		return "is stored in the cluster"
	case !strings.HasSuffix(m.Path, ".sock"):
		return "stays in place"
	case p.IsLeftStopped(service) && p.unmetNeed(service) != "":
		return "is not used"
	case p.GetsSocket() && slices.ContainsFunc(p.Manifest.SocketUsers, func(u compose.SocketUser) bool { return u.Service == service }):
		return "becomes the read-only discovery socket"
	default:
		return "is not mounted"
	}
}

// claimOf returns the claim that stores a source, or "".
func (p *Project) claimOf(source string) string {
	if i := slices.IndexFunc(p.Manifest.Claims, func(c compose.Claim) bool { return c.Source == source }); i >= 0 {
		return p.Manifest.Claims[i].Name
	}
	return ""
}

// planAnonymous plans the anonymous volumes that a container's own service declares or its image adds.
func (p *Project) planAnonymous(in *Input, service *compose.DescribedService, c dockerengine.Container) {
	number, _ := strconv.Atoi(c.Config.Labels[dockerengine.LabelNumber])
	replica := p.replicaIndex(service.Name, c)
	if replica < 0 {
		return
	}

	for _, m := range anonymousMounts(c) {
		claim := p.claimOf(compose.AnonymousSource(service.Name, targetOf(m)))
		volume, exists := in.Volumes[m.Name]
		if claim == "" || !exists {
			continue
		}

		v := Import{Volume: dockerproject.Volume{Claim: mountopts.ReplicaClaim(claim, replica), Service: service.Name, Target: targetOf(m), Anonymous: true}}
		source := "anonymous volume " + targetOf(m)
		if replica > 0 {
			v.ReplicaOf = claim
			v.Replica = replica
			source += fmt.Sprintf(" of replica %d", number)
		}
		p.addImport(in, source, volume, v)
	}
}

// replicaIndex returns the index of the Pod that replaces a container, or -1 for a stopped replica.
func (p *Project) replicaIndex(service string, c dockerengine.Container) int {
	replicas := p.running(service)
	if len(replicas) == 0 {
		replicas = p.containersOf(service)
	}
	return slices.IndexFunc(replicas, func(other dockerengine.Container) bool { return other.ID == c.ID })
}

func anonymousMounts(c dockerengine.Container) []dockerengine.Mount {
	mounts := slices.DeleteFunc(slices.Clone(c.Mounts), func(m dockerengine.Mount) bool { return m.Type != mount.TypeVolume || !isAnonymous(m.Name) })
	slices.SortFunc(mounts, func(a, b dockerengine.Mount) int { return cmp.Compare(a.Destination, b.Destination) })
	return mounts
}

func (p *Project) imports(volume string) bool {
	return slices.ContainsFunc(p.Imports, func(v Import) bool { return v.Name == volume })
}

// addImport plans the move of a volume into a claim, or into v.Shared.
func (p *Project) addImport(in *Input, source string, volume DockerVolume, v Import) {
	v.Name = volume.Name
	v.Path = volume.Mountpoint
	v.Bytes = volume.Bytes
	v.Length = volume.Length
	v.View = true
	v.Copied = !v.destination(volume).Renamable
	v.Mirror = v.Claim != "" && p.getsMirror(in, v)

	p.addMount(v.Service, source, "%s", v.outcome())
	if p.imports(v.Name) {
		return
	}
	if volume.Disk.MountPoint {
		p.refuse("mount that disk outside Docker's directory, and bind-mount it", "the %s is the mount point %s, which cannot be renamed", source, v.Path)
	}

	p.checkOtherContainers(in, v)
	if v.Claim != "" {
		v.Size = p.neededSize(source, v)
	}
	p.Imports = append(p.Imports, v)
}

func (v Import) destination(volume DockerVolume) Destination {
	if v.Shared != "" {
		return volume.Shared
	}
	return volume.Own
}

func (v Import) outcome() string {
	into := "a volume"
	if v.Shared != "" {
		into = v.Shared + ", which the projects share"
	}

	text := "is renamed into " + into
	if v.Copied {
		text = "is copied into " + into + ", on another file system"
	}
	if v.Mirror {
		text += ", and then mirrored"
	}
	return text + " (" + bytesize.Decimal(v.Bytes) + ")"
}

// neededSize returns Import.Size.
func (p *Project) neededSize(source string, v Import) int64 {
	const gibibyte, nearlyFullPercent = 1 << 30, 80
	size, isDefault := p.claimSize(cmp.Or(v.ReplicaOf, v.Claim))
	switch {
	case isDefault && v.Bytes > size/100*nearlyFullPercent:
		return (v.Bytes*3/2/gibibyte + 1) * gibibyte
	case v.Bytes > size:
		p.refuse("set a larger size in its x-skein", "the %s has %s, but the file limits it to %s", source, bytesize.Decimal(v.Bytes), bytesize.Decimal(size))
	}
	return 0
}

func (p *Project) hasClaim(name string) bool {
	return slices.Contains(p.Existing, "persistentvolumeclaim/"+name)
}

// DefaultSizeAnnotation marks a claim whose size the user has not chosen, unless its value is "none".
const DefaultSizeAnnotation = "compose.skein.dev/default-size"

// claimSize returns the size that the manifest requests for a claim.
func (p *Project) claimSize(claim string) (size int64, isDefault bool) {
	text := spec.DefaultClaimSize
	isDefault = true
	for _, o := range p.Manifest.Objects {
		if o.Fields["kind"] == "PersistentVolumeClaim" && o.Name() == claim {
			text, _ = output.Field(o.Fields, "spec", "resources", "requests", "storage").(string)
			isDefault = output.Field(o.Fields, "metadata", "annotations", DefaultSizeAnnotation) != "none"
		}
	}
	size, _ = spec.ClaimBytes(text) // the converter has written it
	return size, isDefault
}

// checkUnclaimed finds the anonymous volumes with data that skein would not mount, such as the VOLUME of
// a database image below another mount.
func (p *Project) checkUnclaimed(in *Input, service *compose.DescribedService) {
	for _, c := range p.containersOf(service.Name) {
		for _, m := range anonymousMounts(c) {
			volume, exists := in.Volumes[m.Name]
			switch {
			case !exists || volume.Empty || p.imports(m.Name):
			case service.Once || p.replicaIndex(service.Name, c) < 0:
				p.addMount(service.Name, "anonymous volume "+targetOf(m)+" of "+c.Name, "stays in Docker, and is no longer used")
			default:
				p.refuse(fmt.Sprintf("add %q to the volumes of %s", targetOf(m), service.Name),
					"%s has data in an anonymous volume at %s, which skein would not mount", service.Name, targetOf(m))
			}
		}
	}
}

func (p *Project) checkInactive(in *Input, service *compose.DescribedService) {
	for _, m := range service.Mounts {
		if volume, exists := in.Volumes[m.Volume]; exists && m.Kind == compose.MountVolume && !volume.Empty && !p.imports(m.Volume) {
			p.refuse(fmt.Sprintf(`to move it too, add "-p %s --profile %s"; if you no longer need it, delete it in Docker`, p.Name, service.Profiles[0]),
				"the volume %s would stay behind, because %s is inactive, and that service would later start without its data", m.Volume, service.Name)
		}
	}
}

// countUsers returns the number of services that mount a named volume.
func (p *Project) countUsers(volume string) (n int) {
	for _, service := range p.Description.Services {
		if slices.ContainsFunc(service.Mounts, func(m compose.DescribedMount) bool { return m.Volume == volume }) {
			n++
		}
	}
	return n
}
