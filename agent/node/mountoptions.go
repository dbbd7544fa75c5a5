package node

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/internal/project/mountopts"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/volume"
)

// tmpfsMount returns the mount of a tmpfs that is private to one container. It uses Docker's
// default options.
func tmpfsMount(pod *corev1.Pod, m *corev1.VolumeMount, empty *corev1.EmptyDirVolumeSource, o mountopts.Options) container.Mount {
	options := []string{"nosuid", "nodev"}
	if !o.Exec {
		options = append(options, "noexec")
	}
	if m.ReadOnly {
		options = append(options, "ro")
	}
	if size := containerspec.EmptyDir(pod, empty).Size; size > 0 {
		options = append(options, fmt.Sprintf("size=%d", size))
	}
	if root := (mountopts.Options{Mode: o.Mode, UID: o.UID, GID: o.GID}).String(); root != "" {
		options = append(options, root) // tmpfs accepts these options in the same syntax
	}
	return container.Mount{Type: "tmpfs", Source: "tmpfs", Target: path.Clean("/" + m.MountPath), Options: options}
}

// chownFile sets the owner of a mounted Secret or ConfigMap file, if the options name one.
func chownFile(source string, o mountopts.Options) error {
	if o.UID == nil && o.GID == nil {
		return nil
	}
	uid, gid := containerspec.MountOwner(o)
	return os.Lchown(source, uid, gid)
}

// mountDevices mounts the device at source or, if source is a directory, every device below it. The
// mounts get consecutive numbers, starting at first.
func (w *podWorker) mountDevices(m *corev1.VolumeMount, source string, spec *container.Spec, first int) ([]container.Mount, error) {
	source, err := filepath.EvalSymlinks(source)
	if err != nil {
		return nil, err
	}
	var mounts []container.Mount
	err = filepath.WalkDir(source, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Type()&fs.ModeDevice == 0 {
			return err
		}
		kind := volume.HostBlockDevice
		if entry.Type()&fs.ModeCharDevice != 0 {
			kind = volume.HostCharDevice
		}
		mounted, err := w.node.cfg.Volumes.Host(string(w.uid), rootName(spec.ID), first+len(mounts), name, kind, "")
		mounts = append(mounts, container.Mount{
			Type: "bind", Source: mounted, Target: path.Join("/", m.MountPath, name[len(source):]), Device: true,
			Options: containerspec.MountOptions(m, m.ReadOnly, true),
		})
		return err
	})
	if err == nil && len(mounts) == 0 {
		err = fmt.Errorf("%s is not a device or a directory of devices", source)
	}
	return mounts, err
}
