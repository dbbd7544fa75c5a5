package compose

import (
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/project/inplace"
)

// propagate lets the slave mounts among those of a service receive the host's later mounts.
func (p *pod) propagate(s types.ServiceConfig, mounts []corev1.VolumeMount) {
	for _, m := range p.c.allMounts(s) {
		written := ""
		if m.Bind != nil {
			written = m.Bind.Propagation
		}
		isInherited := written == "" && slices.Contains(p.c.inherited(s).SlaveMounts, m.Target)
		if written != types.PropagationRSlave && written != types.PropagationSlave && !isInherited {
			continue
		}

		i := slices.IndexFunc(mounts, func(mount corev1.VolumeMount) bool { return mount.MountPath == m.Target })
		isOnHost := i >= 0 && p.volumes[mounts[i].Name].HostPath != nil
		if !isOnHost || p.c.isFromEarlierRelease() {
			p.c.warn(m.at, "volumes.bind.propagation: %s is ignored: file systems that are mounted below the path later do not propagate", written)
			continue
		}

		mounts[i].MountPropagation = new(corev1.MountPropagationHostToContainer)
		if name, isPlaced := p.placed[mounts[i].Name]; isPlaced && m.ReadOnly {
			p.requestPropagation(name, m.at)
		}
	}
}

// requestPropagation adds the later mounts below a read-only path to the placement, because they may be writable.
func (p *pod) requestPropagation(name, at string) {
	want := inplace.Path{Path: name, ReadOnly: true, Propagates: true}
	if p.c.placing.Spec.Allows(want) {
		return
	}

	p.c.placing.Spec.Add(want)
	others := slices.DeleteFunc(p.c.out.NewPaths, func(other NewPath) bool { return other.Path == inplace.Path{Path: name, ReadOnly: true} })
	p.c.out.NewPaths = append(others, NewPath{Path: want, At: at})
}
