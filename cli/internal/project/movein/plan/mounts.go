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
	"github.com/skein-dev/skein/internal/project/mountopts"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// planMounts decides where the data of each mount goes.
func (p *Project) planMounts(in *Input) {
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
			p.noteInactive(in, &service)
		} else {
			p.checkUnclaimed(in, &service)
		}
	}
	for _, v := range p.Imports {
		p.checkSharing(in, v)
	}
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
		p.refuse("mount that storage on the host, and bind-mount the directory", "the volume %s is not stored by Docker itself, so skein cannot copy it", m.Volume)
	default:
		claim := cmp.Or(m.ExternalClaim, p.claimOf(m.Source))
		p.addImport(source, volume, Import{Volume: dockerproject.Volume{Claim: claim, Service: service, Target: m.Target}, External: m.ExternalClaim != ""})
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
		p.addImport(source, volume, v)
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

func (p *Project) addImport(source string, volume DockerVolume, v Import) {
	v.Name = volume.Name
	v.Path = volume.Mountpoint
	v.Bytes = volume.Bytes
	v.Length = volume.Length
	if p.resumesIn(dockerproject.InStarting) {
		p.addStartedImport(source, v)
		return
	}

	p.addMount(v.Service, source, "is copied into a volume (%s)", bytesize.Decimal(v.Bytes))
	if p.imports(v.Name) {
		return
	}
	if volume.Disk.MountPoint {
		p.refuse("mount that disk outside Docker's directory, and bind-mount it", "the %s is the mount point %s, which a fallback could not replace", source, v.Path)
	}
	if p.resumesIn(dockerproject.InImporting) { // in any other phase, a Pod may have written to the claim
		v.Fingerprint = p.recorded(v.Claim).Fingerprint
	}

	const gibibyte, nearlyFullPercent = 1 << 30, 80
	size, isDefault := p.claimSize(cmp.Or(v.ReplicaOf, v.Claim))
	switch {
	case isDefault && v.Bytes > size/100*nearlyFullPercent:
		v.Size = (v.Bytes*3/2/gibibyte + 1) * gibibyte
	case v.Bytes > size:
		p.refuse("set a larger size in its x-skein", "the %s has %s, but the file limits it to %s", source, bytesize.Decimal(v.Bytes), bytesize.Decimal(size))
	}
	p.Imports = append(p.Imports, v)
}

// addStartedImport plans a volume of a project that skein has had, and that therefore gets no further copy.
func (p *Project) addStartedImport(source string, v Import) {
	if !p.recorded(v.Claim).Imported || !p.hasClaim(v.Claim) {
		p.refuse("", "skein lacks the data of the %s, and cannot copy it after the start", source)
	}

	p.addMount(v.Service, source, "has been copied into a volume")
	if !p.imports(v.Name) {
		p.Imports = append(p.Imports, v)
	}
}

// resumesIn reports whether the project's record is that of a move that was interrupted in a phase.
func (p *Project) resumesIn(phase dockerproject.Phase) bool {
	return p.Record != nil && p.Record.Phase == phase
}

// recorded returns the record's entry for a claim, or the zero value.
func (p *Project) recorded(claim string) dockerproject.Volume {
	if i := slices.IndexFunc(p.Record.Volumes, func(v dockerproject.Volume) bool { return v.Claim == claim }); i >= 0 {
		return p.Record.Volumes[i]
	}
	return dockerproject.Volume{}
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

func (p *Project) noteInactive(in *Input, service *compose.DescribedService) {
	for _, m := range service.Mounts {
		if volume, exists := in.Volumes[m.Volume]; exists && m.Kind == compose.MountVolume && !volume.Empty && !p.imports(m.Volume) {
			p.note("the volume %s stays in Docker, because %s is inactive; to move it too, add --profile %s", m.Volume, service.Name, service.Profiles[0])
		}
	}
}
