package containerspec

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/volume"
)

// NestMounts creates mount points for volumes that are mounted inside a ConfigMap, Secret or other
// file volume. mounts must correspond to c.VolumeMounts, in order.
func NestMounts(pod *corev1.Pod, c *corev1.Container, mounts []container.Mount) error {
	for i, inner := range mounts {
		parent := -1 // the innermost enclosing mount
		for j, m := range mounts {
			if strings.HasPrefix(inner.Target, m.Target+"/") && (parent < 0 || len(m.Target) > len(mounts[parent].Target)) {
				parent = j
			}
		}
		if parent < 0 {
			continue
		}
		v := VolumeNamed(pod, c.VolumeMounts[parent].Name)
		outer := mounts[parent]
		if v.ConfigMap == nil && v.Secret == nil && v.Projected == nil && v.DownwardAPI == nil {
			continue
		}
		source := inner.Source
		if inner.Type == "tmpfs" {
			source = outer.Source // only the source's file type matters, which must be a directory
		}
		if err := volume.MountPoint(outer.Source, strings.TrimPrefix(inner.Target, outer.Target+"/"), source); err != nil {
			return fmt.Errorf("volume %s inside volume %s: %w", c.VolumeMounts[i].Name, v.Name, err)
		}
	}
	return nil
}
