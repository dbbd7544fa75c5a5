package compose

import (
	"cmp"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skein-dev/skein/internal/mountopts"
)

// imageFilesAnnotation lists the volumes of a Pod that start with the image's files at their path.
const imageFilesAnnotation = "skein.dev/image-files"

// A volumeMount is an entry of a service's volumes, or a VOLUME of its image. Target is clean.
type volumeMount struct {
	types.ServiceVolumeConfig
	owner     types.ServiceConfig // the service that declares it
	at        string
	relative  bool // the file writes the source relative to itself or to ~
	inHome    bool // the file writes it with ~
	fromImage bool
	inherited bool // through volumes_from
}

// object returns the volume mount without the name of its volume.
func (m volumeMount) object() object {
	mount := object{"mountPath": m.Target}
	put(mount, "readOnly", m.ReadOnly)
	if m.Volume != nil {
		put(mount, "subPath", m.Volume.Subpath)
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

// ownMounts returns the entries of a service's volumes.
func (c *converter) ownMounts(s types.ServiceConfig) []volumeMount {
	written, ok := c.written.Services[s.Name]
	if !ok {
		written = c.written.DisabledServices[s.Name]
	}
	var out []volumeMount
	for i, v := range s.Volumes {
		m := volumeMount{ServiceVolumeConfig: v, owner: s, at: c.sources.at("services", s.Name, "volumes", strconv.Itoa(i))}
		for _, raw := range written.Volumes {
			if raw.Target == v.Target {
				m.inHome = strings.HasPrefix(raw.Source, "~")
				m.relative = m.inHome || strings.HasPrefix(raw.Source, ".")
			}
		}
		if m.Target = cleanTarget(v.Target); v.Type == types.VolumeTypeBind {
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

// allMounts returns the mounts of a service in order of precedence: its own, those of volumes_from,
// and those of its image. visiting lists the services that inherit from s.
func (c *converter) allMounts(s types.ServiceConfig, visiting ...string) []volumeMount {
	mounts := c.ownMounts(s)
	visiting = append(slices.Clip(visiting), s.Name)
	for i, line := range slices.Backward(s.VolumesFrom) { // the last entry wins
		from, readOnly, ok := c.volumesFrom(line)
		if !ok || slices.Contains(visiting, from.Name) {
			c.refuse(c.sources.at("services", s.Name, "volumes_from", strconv.Itoa(i)), "", "volumes_from: %s is not another service of the project", line)
			continue
		}
		for _, m := range c.allMounts(from, visiting...) {
			if m.Type != types.VolumeTypeTmpfs && !slices.ContainsFunc(mounts, func(own volumeMount) bool { return own.Target == m.Target }) {
				m.ReadOnly, m.inherited = m.ReadOnly || readOnly, true
				mounts = append(mounts, m)
			}
		}
	}
	return append(mounts, c.imageMounts(s, mounts)...)
}

// mounts returns the volume mounts of a service's container, and adds their volumes to the Pod.
func (p *pod) mounts(s types.ServiceConfig) []any {
	var all, nested []object
	for _, m := range p.c.allMounts(s) {
		if found := p.mount(m); len(found) > 0 {
			all, nested = append(all, found[0]), append(nested, found[1:]...)
		}
	}
	for i := range s.Tmpfs {
		all = append(all, p.tmpfsLine(s, i))
	}
	if s.ShmSize > 0 {
		all = append(all, object{"name": p.memoryVolume(objectName(s.Name+"-shm"), quantity(s.ShmSize)), "mountPath": "/dev/shm"})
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
		if !hidden(inner, all) {
			all = append(all, inner)
		}
	}
	var out []any
	for _, mount := range all {
		if mount != nil {
			out = append(out, mount)
		}
	}
	return out
}

// hidden reports whether another mount has the path of a nested root.
func hidden(inner object, mounts []object) bool {
	return slices.ContainsFunc(mounts, func(m object) bool { return m["mountPath"] == inner["mountPath"] })
}

// mount converts one mount. The first result is at the mount's target and the others are below it.
// There is none if the mount is skipped or refused.
func (p *pod) mount(m volumeMount) []object {
	var mount object
	switch {
	case p.c.isLocal(m):
		return p.localMount(m)
	case m.Type == types.VolumeTypeBind:
		mount = p.nodeMount(m)
	case m.Type == types.VolumeTypeTmpfs:
		mount = p.tmpfsMount(m)
	case m.Type != types.VolumeTypeVolume:
		p.c.refuse(m.at, "", "volumes of the type %s are not supported", m.Type)
	case m.Source == "":
		mount = p.fill(m, p.anonymousVolume(m))
	default:
		mount = p.namedMount(m)
	}
	if mount == nil {
		return nil
	}
	return []object{mount}
}

// namedMount mounts a top-level volume.
func (p *pod) namedMount(m volumeMount) object {
	key, mount := m.Source, m.object()
	defined := p.c.project.Volumes[key]
	options := defined.DriverOpts
	switch {
	case defined.Driver != "" && defined.Driver != "local":
		p.c.refuse(p.c.sources.at("volumes", key, "driver"), "leave driver out: the cluster keeps the data, with a copy on another node", "the volume driver %s is not supported", defined.Driver)
		return nil
	case options["type"] == "none" && strings.Contains(options["o"], "bind"):
		p.writes = p.writes || !m.ReadOnly
		return p.hostPath(options["device"], "DirectoryOrCreate", p.c.sources.at("volumes", key), mount)
	case options["type"] == "nfs" || options["type"] == "nfs4":
		mount["name"] = p.claimVolume(p.c.nfsClaim(key, options), m, mountopts.Options{})
		return mount
	case options["type"] == "tmpfs":
		mount["name"] = p.tmpfsVolume(key, m)
		return mount
	case options["type"] != "" || options["device"] != "":
		p.c.refuse(p.c.sources.at("volumes", key, "driver_opts"), "mount it on a node, and write its folder", "volumes of the type %s are not supported", options["type"])
		return nil
	case bool(defined.External):
		return p.fill(m, p.claimVolume(p.c.externalClaim(key), m, volumeOptions(m)))
	}
	claim, _ := p.c.addClaim(claimSpec{Claim: Claim{Source: p.c.volumeSource(key), At: m.at, legacyName: objectName(key)}, size: sizeOf(options["size"])})
	return p.fill(m, p.claimVolume(claim, m, volumeOptions(m)))
}

// tmpfsVolume adds a top-level volume of the type tmpfs, which only the containers of one Pod share.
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
			size = sizeOf(value)
		} else if name, _, ok := strings.Cut(option, "="); ok {
			p.c.warn(p.c.sources.at("volumes", key, "driver_opts"), "the option %s is ignored; the service's tmpfs key honours mode, uid and gid", name)
		}
	}
	return p.memoryVolume(objectName(key), size)
}

// copiesImage reports whether an empty volume gets the image's files at this mount.
func (m volumeMount) copiesImage() bool {
	return !m.inherited && (m.Volume == nil || !m.Volume.NoCopy && m.Volume.Subpath == "")
}

// volumeOptions returns the options of a named or anonymous volume. Docker creates it for root.
func volumeOptions(m volumeMount) mountopts.Options {
	return mountopts.Options{Mode: new(uint32(0o755)), Populate: m.copiesImage()}
}

// fill returns the mount of a volume, and has the node copy the image's files into it.
func (p *pod) fill(m volumeMount, volume string) object {
	have, _ := p.annotations[imageFilesAnnotation].(string)
	if m.copiesImage() && !slices.Contains(strings.Split(have, ","), volume) {
		p.annotations[imageFilesAnnotation] = strings.TrimPrefix(have+","+volume, ",")
	}
	mount := m.object()
	mount["name"] = volume
	return mount
}

// claimVolume adds a volume for a claim to the Pod, and returns its name.
func (p *pod) claimVolume(claim string, m volumeMount, options mountopts.Options) string {
	volume := p.volume(strings.ReplaceAll(claim, ".", "-"), object{"persistentVolumeClaim": object{"claimName": claim}})
	p.setOptions(volume, options)
	p.writes = p.writes || !m.ReadOnly
	if isGlobal(p.group[0]) && !p.c.claims.remote[claim] {
		p.c.warn(m.at, "the volume at %s is on one node, so the global service can start only there", m.Target)
	}
	return volume
}

// setOptions adds options to a volume of the Pod.
func (p *pod) setOptions(volume string, options mountopts.Options) {
	if p.c.oldCluster || options.String() == "" {
		return
	}
	text, _ := p.annotations[mountopts.Annotation].(string)
	all, err := mountopts.Parse(text)
	if err != nil {
		return // the file sets the annotation, and the node reports the error
	}
	have := all[volume]
	if err := have.Set(options.String()); err == nil {
		all[volume] = have
		p.annotations[mountopts.Annotation] = mountopts.Format(all)
	}
}

// device mounts an entry of "devices": a character or block device, or a directory of devices.
func (p *pod) device(s types.ServiceConfig, i int) object {
	device, at := s.Devices[i], p.at(s, "devices", strconv.Itoa(i))
	if !path.IsAbs(device.Source) {
		p.c.refuse(at, "list the device files, such as /dev/dri", "devices: %s is not a path, and CDI devices are not supported", device.Source)
		return nil
	}
	name := p.volume(objectName("device-"+device.Source), object{"hostPath": object{"path": device.Source, "type": "CharDevice"}})
	mount := object{"name": name, "mountPath": cmp.Or(device.Target, device.Source)}
	put(mount, "readOnly", device.Permissions != "" && !strings.Contains(device.Permissions, "w"))
	if device.Source != "/dev/net/tun" && device.Source != "/dev/fuse" {
		p.c.ofNode(p, at, device.Source)
		p.setOptions(name, mountopts.Options{Device: true})
		if p.c.oldCluster {
			p.c.warn(at, "devices: %s must be a character device until all nodes are upgraded", device.Source)
		}
	}
	return mount
}

// engines are the sockets of container engines, which the nodes do not have.
var engines = []string{"/var/run/docker.sock", "/run/docker.sock", "/run/podman/podman.sock", "/run/containerd/containerd.sock"}

// everywhere are folders that each node has alike.
var everywhere = []string{"/", "/proc", "/sys", "/dev", "/run", "/boot", "/lib/modules", "/etc/machine-id", "/etc/os-release", "/etc/passwd", "/etc/group", "/var/log", "/run/udev"}

// nodeMount mounts a file or directory of the node.
func (p *pod) nodeMount(m volumeMount) object {
	source := filepath.ToSlash(m.Source)
	switch {
	case slices.Contains(engines, source):
		p.c.warn(m.at, "%s is left out: there is no Docker engine whose containers %s could see", source, m.owner.Name)
		return nil
	case source == "/etc/localtime" || source == "/etc/timezone":
		own := filepath.Join(p.c.root, m.Source)
		if _, err := os.Stat(own); err != nil {
			return nil // this machine has no time zone
		}
		return p.file(own, m.at, m.object(), configKind) // it is not secret
	}
	if !slices.Contains(everywhere, source) {
		p.c.ofNode(p, m.at, source)
		p.writes = p.writes || !m.ReadOnly
	}
	return p.hostPath(source, "", m.at, m.object())
}

func (p *pod) hostPath(source, kind, at string, mount object) object {
	folder := object{"path": source}
	put(folder, "type", kind)
	mount["name"] = p.volume(objectName("node-"+source), object{"hostPath": folder})
	if kind != "" {
		p.c.ofNode(p, at, source)
	}
	return mount
}

// node is the one that the service is bound to, "" if it is free.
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

// ofNode notes a line that means a file of one certain node, which the file does not name.
func (c *converter) ofNode(p *pod, at, source string) {
	if p.node() == "" && (p.group[0].Deploy == nil || p.group[0].Deploy.Mode != "global") {
		p.nodePaths = true
		c.out.NodePaths = append(c.out.NodePaths, Note{At: at, Text: source + " is of one node, and there are several"})
	}
}
