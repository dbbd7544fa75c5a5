package compose

import (
	"cmp"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// claimSize is what a claim asks for where the file says nothing.
const claimSize = "10Gi"

// defaultSizeAnnotation marks a claim that requests claimSize by default. The scheduler reserves
// only part of that size. A claim with an explicit size has the value "none", which distinguishes
// it from a default-sized claim of an older converter.
const defaultSizeAnnotation = "compose.skein.dev/default-size"

// mounts are the volumes of a service in its container.
func (p *pod) mounts(s types.ServiceConfig) []any {
	var out []any
	add := func(mount object) {
		if mount != nil {
			out = append(out, mount)
		}
	}
	for i, v := range s.Volumes {
		add(p.mount(s, v, p.at(s, "volumes", strconv.Itoa(i))))
	}
	for i, from := range s.VolumesFrom {
		name, mode, _ := strings.Cut(from, ":")
		other, ok := p.c.project.Services[name]
		if !ok {
			p.c.refuse(p.at(s, "volumes_from", strconv.Itoa(i)), "", "volumes_from: there is no service %s", name)
			continue
		}
		for j, v := range other.Volumes {
			v.ReadOnly = v.ReadOnly || mode == "ro"
			add(p.mount(other, v, p.at(other, "volumes", strconv.Itoa(j))))
		}
	}
	for i, text := range s.Tmpfs {
		target, options, _ := strings.Cut(text, ":")
		size := ""
		for option := range strings.SplitSeq(options, ",") {
			if value, ok := strings.CutPrefix(option, "size="); ok {
				size = sizeOf(value)
			}
		}
		add(p.memory("tmpfs-"+strconv.Itoa(i), s, target, size))
	}
	if s.ShmSize > 0 {
		add(p.memory("shm", s, "/dev/shm", quantity(s.ShmSize)))
	}
	for _, file := range s.Secrets {
		add(p.secret(s, types.FileReferenceConfig(file)))
	}
	for _, file := range s.Configs {
		add(p.config(s, types.FileReferenceConfig(file)))
	}
	for i, device := range s.Devices {
		name := p.volume(objectName("device-"+device.Source), object{"hostPath": object{"path": device.Source, "type": "CharDevice"}})
		mount := object{"name": name, "mountPath": device.Target}
		put(mount, "readOnly", device.Permissions == "r")
		add(mount)
		if device.Source != "/dev/net/tun" && device.Source != "/dev/fuse" {
			p.c.ofNode(p, p.at(s, "devices", strconv.Itoa(i)), device.Source)
		}
	}
	return out
}

var sizeWithUnit = regexp.MustCompile(`^([0-9.]+) ?([kmgtpe])i?b?$`)

// sizeOf converts a size of mount(8) or Docker, whose units are binary, to a Kubernetes quantity.
func sizeOf(text string) string {
	text = strings.ToLower(text)
	if text == "" || strings.HasSuffix(text, "%") {
		return ""
	}
	if m := sizeWithUnit.FindStringSubmatch(text); m != nil {
		return m[1] + strings.ToUpper(m[2]) + "i"
	}
	return text
}

// memory mounts an empty folder that is kept in memory.
func (p *pod) memory(name string, s types.ServiceConfig, target, size string) object {
	empty := object{"medium": "Memory"}
	put(empty, "sizeLimit", size)
	return object{"name": p.volume(objectName(s.Name+"-"+name), object{"emptyDir": empty}), "mountPath": target}
}

// mount makes what one line of volumes asks for, nil if that is left out or refused.
func (p *pod) mount(s types.ServiceConfig, v types.ServiceVolumeConfig, at string) object {
	mount := object{"mountPath": v.Target}
	put(mount, "readOnly", v.ReadOnly)
	if v.Volume != nil {
		put(mount, "subPath", v.Volume.Subpath)
	}
	switch {
	case v.Type == types.VolumeTypeBind:
		return p.bind(s, v, at, mount)
	case v.Type == types.VolumeTypeTmpfs:
		size := ""
		if v.Tmpfs != nil {
			size = quantity(v.Tmpfs.Size)
		}
		return p.memory("tmpfs-"+v.Target, s, v.Target, size)
	case v.Type != types.VolumeTypeVolume:
		p.c.refuse(at, "", "volumes of the type %s are not supported", v.Type)
		return nil
	}
	name := v.Source
	if name == "" { // Compose keeps it from one container of the service to the next
		name = s.Name + "-" + strings.Trim(v.Target, "/")
	}
	return p.named(name, at, mount, v)
}

// named mounts a volume that outlives the containers.
func (p *pod) named(name, at string, mount object, v types.ServiceVolumeConfig) object {
	defined := p.c.project.Volumes[name]
	options := defined.DriverOpts
	switch {
	case defined.Driver != "" && defined.Driver != "local":
		p.c.refuse(p.c.sources.at("volumes", name, "driver"), "leave driver out: the cluster keeps the data, with a copy on another node", "the volume driver %s is not supported", defined.Driver)
		return nil
	case options["type"] == "none" && strings.Contains(options["o"], "bind"):
		p.writes = p.writes || !v.ReadOnly
		return p.hostPath(options["device"], "DirectoryOrCreate", p.c.sources.at("volumes", name), mount)
	case options["type"] == "nfs" || options["type"] == "nfs4":
		p.c.nfs(name, options)
	case options["type"] == "tmpfs":
		mount["name"] = p.volume(objectName(name), object{"emptyDir": object{"medium": "Memory"}})
		return mount
	case options["type"] != "" || options["device"] != "":
		p.c.refuse(p.c.sources.at("volumes", name, "driver_opts"), "mount it on a node, and write its folder", "volumes of the type %s are not supported", options["type"])
		return nil
	}
	claim := p.c.claim(name, name, at, bool(defined.External))
	mount["name"] = p.volume(claim, object{"persistentVolumeClaim": object{"claimName": claim}})
	p.writes = p.writes || !v.ReadOnly
	if !v.ReadOnly && (v.Volume == nil || !v.Volume.NoCopy && v.Volume.Subpath == "") && options["type"] == "" {
		p.fills(claim)
	}
	return mount
}

// fills notes a claim that begins with what the image has at its path.
func (p *pod) fills(claim string) {
	const imageFiles = "skein.dev/image-files"
	have, _ := p.annotations[imageFiles].(string)
	if list := strings.Split(have, ","); have == "" {
		p.annotations[imageFiles] = claim
	} else if !slices.Contains(list, claim) {
		p.annotations[imageFiles] = have + "," + claim
	}
}

// claim makes the claim of a volume at its first use, and returns its name. Two sources never
// share one.
func (c *converter) claim(volume, source, at string, external bool) string { //nolint:revive // as the file says
	name := objectName(volume)
	if name == "" {
		name = "data"
	}
	for other, taken := c.claims[name]; taken && other != source; other, taken = c.claims[name] {
		name += "-folder"
	}
	if _, made := c.claims[name]; made {
		return name
	}
	c.claims[name] = source
	if external {
		c.external(c.sources.at("volumes", volume), "persistentvolumeclaim", name, "the volume "+volume, "skein create pvc "+name)
		return name
	}
	c.out.Volumes = append(c.out.Volumes, name)
	c.putClaim(at, name, sizeOf(c.project.Volumes[volume].DriverOpts["size"]), object{"accessModes": []any{"ReadWriteOnce"}})
	return name
}

// putClaim adds a claim to the manifest. An empty size means the default.
func (c *converter) putClaim(at, name, size string, spec object) {
	spec["resources"] = object{"requests": object{"storage": cmp.Or(size, claimSize)}}
	claim := c.put(at, "v1", "PersistentVolumeClaim", name, c.data(), object{"spec": spec})
	if meta, ok := claim["metadata"].(object); ok {
		defaulted := claimSize
		if size != "" {
			defaulted = "none"
		}
		meta["annotations"] = object{defaultSizeAnnotation: defaulted}
	}
}

// nfs makes the volume of a folder on a server.
func (c *converter) nfs(volume string, options types.Options) {
	name := objectName(volume)
	if _, made := c.claims[name]; made {
		return
	}
	c.claims[name] = volume
	at := c.sources.at("volumes", volume)
	server := ""
	var rest []any
	for option := range strings.SplitSeq(options["o"], ",") {
		if value, ok := strings.CutPrefix(option, "addr="); ok {
			server = value
		} else if option != "" && option != "rw" {
			rest = append(rest, option)
		}
	}
	spec := object{
		"accessModes": []any{"ReadWriteMany"}, "capacity": object{"storage": claimSize},
		"nfs": object{"server": server, "path": strings.TrimPrefix(options["device"], ":")}, "claimRef": object{"namespace": c.namespace, "name": name},
	}
	put(spec, "mountOptions", rest)
	c.put(at, "v1", "PersistentVolume", c.namespace+"-"+name, nil, object{"spec": spec})
	c.putClaim(at, name, "", object{"accessModes": []any{"ReadWriteMany"}, "storageClassName": "", "volumeName": c.namespace + "-" + name})
}

// engines are the sockets of container engines, which the nodes do not have.
var engines = []string{"/var/run/docker.sock", "/run/docker.sock", "/run/podman/podman.sock", "/run/containerd/containerd.sock"}

// everywhere are folders that each node has alike.
var everywhere = []string{"/", "/proc", "/sys", "/dev", "/run", "/boot", "/lib/modules", "/etc/machine-id", "/etc/os-release", "/etc/passwd", "/etc/group", "/var/log", "/run/udev"}

// bind mounts a file or folder: one beside the Compose file goes along, another one is of a node.
func (p *pod) bind(s types.ServiceConfig, v types.ServiceVolumeConfig, at string, mount object) object {
	source := filepath.ToSlash(v.Source)
	switch {
	case slices.Contains(engines, source):
		p.c.warn(at, "%s is left out: there is no Docker engine whose containers %s could see", source, s.Name)
		return nil
	case p.c.beside(s, v):
		return p.local(s, v, at, mount)
	case source == "/etc/localtime" || source == "/etc/timezone":
		own := filepath.Join(p.c.root, v.Source)
		if _, err := os.Stat(own); err != nil {
			return nil // this machine has no time zone to give
		}
		return p.file(own, at, mount, configKind) // it is no secret
	}
	if !slices.Contains(everywhere, path.Clean(source)) {
		p.c.ofNode(p, at, source)
		p.writes = p.writes || !v.ReadOnly
	}
	return p.hostPath(source, "", at, mount)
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

// beside tells whether a path goes along with the Compose file: it is written relative to that, or
// lies beside it.
func (c *converter) beside(s types.ServiceConfig, v types.ServiceVolumeConfig) bool {
	for _, raw := range c.written.Services[s.Name].Volumes {
		if raw.Target == v.Target && (strings.HasPrefix(raw.Source, ".") || strings.HasPrefix(raw.Source, "~")) {
			return true
		}
	}
	inside, err := filepath.Rel(c.project.WorkingDir, v.Source)
	return err == nil && filepath.IsLocal(inside)
}
