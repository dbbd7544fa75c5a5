package containerspec

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/volume"
)

// NestMounts makes the mount points of a container's volumes that lie in a ConfigMap, Secret or other
// volume of files. mounts are those of c.VolumeMounts, in their order.
func NestMounts(pod *corev1.Pod, c *corev1.Container, mounts []container.Mount) error {
	for i, inner := range mounts {
		around := -1 // the innermost
		for j, m := range mounts {
			if strings.HasPrefix(inner.Target, m.Target+"/") && (around < 0 || len(m.Target) > len(mounts[around].Target)) {
				around = j
			}
		}
		if around < 0 {
			continue
		}
		v, outer := VolumeNamed(pod, c.VolumeMounts[around].Name), mounts[around]
		if v.ConfigMap == nil && v.Secret == nil && v.Projected == nil && v.DownwardAPI == nil {
			continue
		}
		source := inner.Source
		if inner.Type == "tmpfs" {
			source = outer.Source // only its type matters: a directory
		}
		if err := volume.MountPoint(outer.Source, strings.TrimPrefix(inner.Target, outer.Target+"/"), source); err != nil {
			return fmt.Errorf("volume %s, in volume %s: %w", c.VolumeMounts[i].Name, v.Name, err)
		}
	}
	return nil
}
