package printer

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// persistentVolume describes a volume, including the data source of a manually created one.
func (d *description) persistentVolume(v *corev1.PersistentVolume) error {
	switch s := &v.Spec; {
	case s.HostPath != nil:
		d.put("Source", "hostPath "+s.HostPath.Path)
	case s.Local != nil:
		d.put("Source", "local "+s.Local.Path)
	case s.NFS != nil:
		d.put("Source", "nfs "+s.NFS.Server+":"+s.NFS.Path)
	}
	return d.byColumns(v)
}

func (d *description) persistentVolumeClaim(c *corev1.PersistentVolumeClaim) error {
	d.put("Used by", kind.OrNone(strings.Join(d.related.Users, ", ")))
	return d.byColumns(c)
}
