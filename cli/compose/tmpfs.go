package compose

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/internal/apifields"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

var sizeWithUnit = regexp.MustCompile(`^([0-9.]+) ?([kmgtpe])i?b?$`)

// sizeToQuantity converts a mount(8) or Docker size, whose units are binary, to a Kubernetes
// quantity.
func sizeToQuantity(text string) string {
	text = strings.ToLower(text)
	if text == "" || strings.HasSuffix(text, "%") {
		return ""
	}
	if m := sizeWithUnit.FindStringSubmatch(text); m != nil {
		return m[1] + strings.ToUpper(m[2]) + "i"
	}
	return text
}

// memoryVolume adds a memory-backed emptyDir to the Pod and returns its name.
func (p *pod) memoryVolume(name, size string) string {
	empty := &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}
	if size != "" {
		empty.SizeLimit = new(apifields.Quantity(size))
	}
	return p.volume(name, corev1.VolumeSource{EmptyDir: empty})
}

// tmpfsLine converts an entry of "tmpfs": TARGET[:OPTIONS].
func (p *pod) tmpfsLine(s types.ServiceConfig, i int) *corev1.VolumeMount {
	at := p.at(s, "tmpfs", strconv.Itoa(i))
	target, list, _ := strings.Cut(s.Tmpfs[i], ":")
	mount := &corev1.VolumeMount{MountPath: target}
	var options mountopts.Options
	size := ""
	for option := range strings.SplitSeq(list, ",") {
		switch key, value, _ := strings.Cut(option, "="); key {
		case "", "rw", "defaults", "nosuid", "nodev", "relatime":
		case "ro":
			mount.ReadOnly = true
		case "exec", "noexec":
			options.Exec = key == "exec"
		case "mode", "uid", "gid":
			if err := options.Set(option); err != nil {
				p.c.refuse(at, "use an octal mode and a numeric uid and gid", "tmpfs: %s", err)
			}
		case "size":
			size = sizeToQuantity(value)
			if size == "" {
				p.c.warn(at, "tmpfs: %s is ignored; use a size such as 64m", option)
			}
		default:
			p.c.warn(at, "tmpfs: the option %s is ignored", option)
		}
	}
	p.c.checkQuantity(at, size)
	mount.Name = p.tmpfs(s.Name+"-tmpfs-"+strconv.Itoa(i), size, options)
	return mount
}

// tmpfsMount converts a mount of type tmpfs.
func (p *pod) tmpfsMount(m volumeMount) *corev1.VolumeMount {
	var options mountopts.Options
	size := ""
	if m.Tmpfs != nil {
		size = formatBytes(m.Tmpfs.Size)
		if m.Tmpfs.Mode != 0 {
			options.Mode = new(m.Tmpfs.Mode & 0o7777)
		}
	}
	mount := m.unnamed()
	mount.Name = p.tmpfs(m.owner.Name+"-tmpfs-"+m.Target, size, options)
	return mount
}

// shmVolume adds the volume for shm_size, and returns its name.
func (p *pod) shmVolume(s types.ServiceConfig) string {
	if p.c.net == nil || p.c.predatesIsolation() { // another kind of volume would restart the service
		return p.memoryVolume(objectName(s.Name+"-shm"), formatBytes(s.ShmSize))
	}
	return p.tmpfs(s.Name+"-shm", formatBytes(s.ShmSize), mountopts.Options{Mode: new(uint32(0o1777))})
}

// tmpfs adds a volume that is a fresh tmpfs each time the container starts, and returns its name.
func (p *pod) tmpfs(name, size string, options mountopts.Options) string {
	volume := objectName(name)
	if _, taken := p.volumes[volume]; taken {
		volume = uniqueName(name, name)
	}
	volume = p.memoryVolume(volume, size)
	options.Tmpfs = true
	p.setOptions(volume, options)
	return volume
}
