package compose

import (
	"cmp"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/project/mountopts"
)

// imageFilesAnnotation lists the volumes of a Pod that the node initially populates with the files
// that the image has at the volume's mount path.
const imageFilesAnnotation = "skein.dev/image-files"

// volumeMount is an entry in a service's volumes, or a VOLUME of its image. Target is a clean path.
type volumeMount struct {
	types.ServiceVolumeConfig
	owner     types.ServiceConfig // the service that declares it
	at        string
	relative  bool // the source is written relative to the file or to ~
	inHome    bool // the source is written with ~
	fromImage bool
	inherited bool // through volumes_from
}

// unnamed returns the Kubernetes mount for m. The caller sets the volume's name.
func (m volumeMount) unnamed() *corev1.VolumeMount {
	mount := &corev1.VolumeMount{MountPath: m.Target, ReadOnly: m.ReadOnly}
	if m.Volume != nil {
		mount.SubPath = m.Volume.Subpath
	}
	return mount
}

func cleanTarget(target string) string { return path.Join("/", target) }

func isGlobal(s types.ServiceConfig) bool { return s.Deploy != nil && s.Deploy.Mode == "global" }

// allServices returns the services of all profiles, sorted by name.
func (c *converter) allServices() []types.ServiceConfig {
	var out []types.ServiceConfig
	all := c.project.AllServices()
	for _, name := range sortedKeys(all) {
		out = append(out, all[name])
	}
	return out
}

// ownMounts returns the entries of a service's "volumes" key.
func (c *converter) ownMounts(s types.ServiceConfig) []volumeMount {
	unresolved, ok := c.unresolved.Services[s.Name]
	if !ok {
		unresolved = c.unresolved.DisabledServices[s.Name]
	}
	var out []volumeMount
	for i, v := range s.Volumes {
		m := volumeMount{ServiceVolumeConfig: v, owner: s, at: c.sources.at("services", s.Name, "volumes", strconv.Itoa(i))}
		for _, raw := range unresolved.Volumes {
			if raw.Target == v.Target {
				m.inHome = strings.HasPrefix(raw.Source, "~")
				m.relative = m.inHome || strings.HasPrefix(raw.Source, ".")
			}
		}

		m.Target = cleanTarget(v.Target)
		if v.Type == types.VolumeTypeBind {
			m.Source = filepath.Clean(v.Source)
		}
		out = append(out, m)
	}
	return out
}

// volumesFrom parses an entry of volumes_from: SERVICE or container:NAME, and an optional mode.
func (c *converter) volumesFrom(line string) (from types.ServiceConfig, readOnly, ok bool) {
	line, byContainer := strings.CutPrefix(line, types.ContainerPrefix)
	name, mode, _ := strings.Cut(line, ":")
	for _, s := range c.project.Services {
		if byContainer && s.ContainerName == name || !byContainer && s.Name == name {
			return s, mode == "ro", true
		}
	}
	return from, false, false
}

// allMounts returns the mounts of a service in order of precedence: the entries of its "volumes"
// key, the mounts inherited through volumes_from, and the VOLUMEs of its image. visiting lists the
// services that inherit from s, and is used to detect cycles.
func (c *converter) allMounts(s types.ServiceConfig, visiting ...string) []volumeMount {
	mounts := c.ownMounts(s)
	visiting = append(slices.Clip(visiting), s.Name)
	for i, line := range slices.Backward(s.VolumesFrom) { // the last entry wins
		from, readOnly, ok := c.volumesFrom(line)
		if !ok || slices.Contains(visiting, from.Name) {
			c.refuse(c.sources.at("services", s.Name, "volumes_from", strconv.Itoa(i)), "", "volumes_from: %s is not another service in the project", line)
			continue
		}
		for _, m := range c.allMounts(from, visiting...) {
			if m.Type != types.VolumeTypeTmpfs && !slices.ContainsFunc(mounts, func(own volumeMount) bool { return own.Target == m.Target }) {
				m.ReadOnly = m.ReadOnly || readOnly
				m.inherited = true
				mounts = append(mounts, m)
			}
		}
	}
	return append(mounts, c.imageMounts(s, mounts)...)
}

// mounts returns the volume mounts of a service's container, and adds their volumes to the Pod.
func (p *pod) mounts(s types.ServiceConfig) []corev1.VolumeMount {
	var all, nested []*corev1.VolumeMount
	for _, m := range p.c.allMounts(s) {
		if mounts := p.mount(m); len(mounts) > 0 {
			all = append(all, mounts[0])
			nested = append(nested, mounts[1:]...)
		}
	}
	for i := range s.Tmpfs {
		all = append(all, p.tmpfsLine(s, i))
	}
	if s.ShmSize > 0 {
		all = append(all, &corev1.VolumeMount{Name: p.shmVolume(s), MountPath: "/dev/shm"})
	}
	for _, file := range s.Secrets {
		all = append(all, p.secret(s, types.FileReferenceConfig(file)))
	}
	for _, file := range s.Configs {
		all = append(all, p.config(s, types.FileReferenceConfig(file)))
	}
	for i := range s.Devices {
		all = append(all, p.device(s, i))
	}
	for _, inner := range nested {
		if !isShadowed(inner, all) {
			all = append(all, inner)
		}
	}
	var out []corev1.VolumeMount
	for _, mount := range all {
		if mount != nil {
			out = append(out, *mount)
		}
	}
	return out
}

// isShadowed reports whether one of mounts has the same mount path as inner, the mount of a nested
// root.
func isShadowed(inner *corev1.VolumeMount, mounts []*corev1.VolumeMount) bool {
	return slices.ContainsFunc(mounts, func(m *corev1.VolumeMount) bool { return m != nil && m.MountPath == inner.MountPath })
}

// mount converts m to Kubernetes volumeMounts. The first is at m.Target, and any others are below
// that path. The result is empty if m is skipped or refused.
func (p *pod) mount(m volumeMount) []*corev1.VolumeMount {
	var mount *corev1.VolumeMount
	switch {
	case p.c.isPlaced(m):
		mount = p.placedBind(m)
	case p.c.isLocal(m):
		before := len(p.c.refused)
		mounts := p.localMount(m)
		p.c.localRefusals += len(p.c.refused) - before
		return mounts
	case m.Type == types.VolumeTypeBind:
		mount = p.nodeMount(m)
	case m.Type == types.VolumeTypeTmpfs:
		mount = p.tmpfsMount(m)
	case m.Type != types.VolumeTypeVolume:
		p.c.refuse(m.at, "", "volumes of type %s are not supported", m.Type)
	case m.Source == "":
		mount = p.populatedMount(m, p.anonymousVolume(m))
	default:
		mount = p.namedMount(m)
	}
	if mount == nil {
		return nil
	}
	return []*corev1.VolumeMount{mount}
}

// namedMount mounts a top-level volume.
func (p *pod) namedMount(m volumeMount) *corev1.VolumeMount {
	key := m.Source
	defined := p.c.project.Volumes[key]
	options := defined.DriverOpts
	m.ReadOnly = m.ReadOnly || p.c.bindsReadOnly(m, options)
	mount := m.unnamed()
	protection := p.c.protection(key)
	switch {
	case len(protection.options) > 0 && (options["type"] != "" || bool(defined.External)):
		p.c.refuse(protection.at(""), "remove x-skein, or let the project create an ordinary volume", "x-skein does not apply to an external volume or one with a type")
		return nil
	case defined.Driver != "" && defined.Driver != "local":
		p.c.refuse(p.c.sources.at("volumes", key, "driver"), "remove the driver key; the cluster stores the data and keeps a replica on another node", "the volume driver %s is not supported", defined.Driver)
		return nil
	case bindsDevice(options) && p.c.placing != nil:
		return p.placedVolume(m, p.c.devicePath(key))
	case p.c.placing != nil && p.c.placing.Spec.SharedPath(p.c.volumeSource(key)) != "":
		return p.placedVolume(m, p.c.placing.Spec.SharedPath(p.c.volumeSource(key)))
	case bindsDevice(options):
		p.exclusive = p.exclusive || !m.ReadOnly
		return p.hostPath(options["device"], corev1.HostPathDirectoryOrCreate, p.c.sources.at("volumes", key), mount)
	case options["type"] == "nfs" || options["type"] == "nfs4":
		mount.Name = p.claimVolume(p.c.nfsClaim(key, options), m, mountopts.Options{})
		return mount
	case options["type"] == "tmpfs":
		mount.Name = p.tmpfsVolume(key, m)
		return mount
	case options["type"] != "" || options["device"] != "":
		p.c.refuse(p.c.sources.at("volumes", key, "driver_opts"), "mount the file system on a node and use a bind mount of that directory", "volumes of type %s are not supported", options["type"])
		return nil
	case bool(defined.External):
		return p.populatedMount(m, p.claimVolume(p.c.externalClaim(key), m, volumeOptions(m)))
	}
	spec := claimSpec{Claim: Claim{Source: p.c.volumeSource(key), At: m.at, legacyName: objectName(key)}, size: sizeToQuantity(options["size"])}
	if protection.options[optionSize] == "" { // that option takes precedence
		p.c.checkQuantity(p.c.sources.at("volumes", key, "driver_opts"), spec.size)
	}
	protection.apply(&spec)
	p.protect(protection)
	claim, _ := p.c.addClaim(spec)
	return p.populatedMount(m, p.claimVolume(claim, m, volumeOptions(m)))
}

// tmpfsVolume adds a top-level volume of type tmpfs, which is shared only within one Pod.
func (p *pod) tmpfsVolume(key string, m volumeMount) string {
	for _, s := range p.c.project.Services {
		samePod := slices.ContainsFunc(p.group, func(member types.ServiceConfig) bool { return member.Name == s.Name })
		if !samePod && slices.ContainsFunc(p.c.allMounts(s), func(other volumeMount) bool { return other.Type == m.Type && other.Source == key }) {
			p.c.warn(m.at, "the volume %s is in memory and is not shared with other services; remove its driver_opts to share it", key)
		}
	}
	size := ""
	for option := range strings.SplitSeq(p.c.project.Volumes[key].DriverOpts["o"], ",") {
		if value, ok := strings.CutPrefix(option, "size="); ok {
			size = sizeToQuantity(value)
		} else if name, _, ok := strings.Cut(option, "="); ok {
			p.c.warn(p.c.sources.at("volumes", key, "driver_opts"), "the option %s is ignored; to set mode, uid or gid, use the service's tmpfs key", name)
		}
	}
	p.c.checkQuantity(p.c.sources.at("volumes", key, "driver_opts"), size)
	return p.memoryVolume(objectName(key), size)
}

// copiesImage reports whether an empty volume is populated with the image's files at this mount.
func (m volumeMount) copiesImage() bool {
	return !m.inherited && (m.Volume == nil || !m.Volume.NoCopy && m.Volume.Subpath == "")
}

// volumeOptions returns the mount options of a named or anonymous volume. As in Docker, the volume
// is owned by root.
func volumeOptions(m volumeMount) mountopts.Options {
	return mountopts.Options{Mode: new(uint32(0o755)), Populate: m.copiesImage()}
}

// populatedMount returns the mount for a volume. If the mount copies image files, it also annotates
// the Pod so that the node populates the volume.
func (p *pod) populatedMount(m volumeMount, volume string) *corev1.VolumeMount {
	existing := p.annotations[imageFilesAnnotation]
	if m.copiesImage() && !slices.Contains(strings.Split(existing, ","), volume) {
		p.annotations[imageFilesAnnotation] = strings.TrimPrefix(existing+","+volume, ",")
	}
	mount := m.unnamed()
	mount.Name = volume
	return mount
}

// claimVolume adds a volume for a claim to the Pod, and returns its name.
func (p *pod) claimVolume(claim string, m volumeMount, options mountopts.Options) string {
	volume := p.volume(strings.ReplaceAll(claim, ".", "-"), claimSource(claim))
	p.setOptions(volume, options)
	p.recordClaimMount(claim, m)
	if isGlobal(p.group[0]) && !p.c.claims.remote[claim] {
		p.c.warn(m.at, "the volume at %s is mounted on one node at a time, so the global service runs only on that node", m.Target)
	}
	return volume
}

func claimSource(claim string) corev1.VolumeSource {
	return corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
}

// setOptions adds options to a volume of the Pod.
func (p *pod) setOptions(volume string, options mountopts.Options) {
	if options.String() == "" {
		return
	}
	all, err := mountopts.Parse(p.annotations[mountopts.Annotation])
	if err != nil {
		return // the user set the annotation; the node reports the error
	}
	existing := all[volume]
	if err := existing.Set(options.String()); err == nil {
		all[volume] = existing
		p.annotations[mountopts.Annotation] = mountopts.Format(all)
	}
}

// device mounts an entry of "devices": a character or block device, or a directory of devices.
func (p *pod) device(s types.ServiceConfig, i int) *corev1.VolumeMount {
	device := s.Devices[i]
	at := p.at(s, "devices", strconv.Itoa(i))
	if !path.IsAbs(device.Source) {
		p.c.refuse(at, "list the device files, such as /dev/dri", "devices: %s is not a path, and CDI devices are not supported", device.Source)
		return nil
	}
	if p.c.placing != nil {
		device.Source = path.Clean(device.Source)
	}
	name := p.volume(objectName("device-"+device.Source), hostPathVolume(device.Source, corev1.HostPathCharDev))
	mount := &corev1.VolumeMount{Name: name, MountPath: cmp.Or(device.Target, device.Source)}
	mount.ReadOnly = device.Permissions != "" && !strings.Contains(device.Permissions, "w")
	if p.c.placing != nil {
		p.placeDevice(s, device.Source, mount, at)
	}
	if device.Source != "/dev/net/tun" && device.Source != "/dev/fuse" {
		p.c.recordNodePath(p, at, device.Source)
		p.setOptions(name, mountopts.Options{Device: true})
	}
	return mount
}

// engineSockets lists the sockets of container engines, which nodes do not run.
var engineSockets = []string{"/var/run/docker.sock", "/run/docker.sock", "/run/podman/podman.sock", "/run/containerd/containerd.sock"}

// commonHostPaths lists paths that exist on every node, so mounting them does not tie a Pod to a
// particular node.
var commonHostPaths = []string{"/", "/proc", "/sys", "/dev", "/run", "/boot", "/lib/modules", "/etc/machine-id", "/etc/os-release", "/etc/passwd", "/etc/group", "/var/log", "/run/udev"}

// nodeMount mounts a file or directory from the node.
func (p *pod) nodeMount(m volumeMount) *corev1.VolumeMount {
	source := filepath.ToSlash(m.Source)
	switch {
	case slices.Contains(engineSockets, source):
		return p.engineSocketMount(m, source)
	case source == "/etc/localtime" || source == "/etc/timezone":
		return p.zoneMount(m)
	}
	if !slices.Contains(commonHostPaths, source) {
		p.c.recordNodePath(p, m.at, source)
		p.exclusive = p.exclusive || !m.ReadOnly
	}
	return p.hostPath(source, corev1.HostPathUnset, m.at, m.unnamed())
}

func (p *pod) hostPath(source string, kind corev1.HostPathType, at string, mount *corev1.VolumeMount) *corev1.VolumeMount {
	mount.Name = p.volume(objectName("node-"+source), hostPathVolume(source, kind))
	if kind != corev1.HostPathUnset {
		p.c.recordNodePath(p, at, source)
	}
	return mount
}

func hostPathVolume(source string, kind corev1.HostPathType) corev1.VolumeSource {
	return corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: source, Type: optional(kind)}}
}

// node returns the node that the service is pinned to, or "".
func (p *pod) node() string {
	if p.group[0].Deploy == nil {
		return ""
	}
	for _, constraint := range p.group[0].Deploy.Placement.Constraints {
		if key, value, ok := strings.Cut(constraint, "=="); ok && strings.TrimSpace(key) == "node.hostname" {
			return strings.TrimSpace(value)
		}
	}
	return ""
}

// recordNodePath records a line that mounts a node-specific path, unless the service is pinned to a
// node or runs on all nodes.
func (c *converter) recordNodePath(p *pod, at, source string) {
	if c.placing != nil {
		return // see converter.pin
	}
	if p.node() == "" && (p.group[0].Deploy == nil || p.group[0].Deploy.Mode != "global") {
		p.nodePaths = true
		c.out.NodePaths = append(c.out.NodePaths, Note{At: at, Text: source + " is a path on a single node, but the cluster has several nodes"})
	}
}

// VolumeSource returns the Claim.Source of a project's volume with a name in Docker.
func VolumeSource(name, project string) string {
	if own, ok := strings.CutPrefix(name, project+"_"); ok && own != "" {
		return sourceVolume + own
	}
	return sourceNamed + name
}
