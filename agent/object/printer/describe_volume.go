package printer

import (
	"cmp"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// valueText describes the source of an environment variable. It never includes the referenced
// value.
func valueText(from *corev1.EnvVarSource) string {
	switch {
	case from.FieldRef != nil:
		return "(" + from.FieldRef.FieldPath + ")"
	case from.ResourceFieldRef != nil:
		return "(" + from.ResourceFieldRef.Resource + ")"
	case from.ConfigMapKeyRef != nil:
		return fmt.Sprintf("(key %s of ConfigMap %s%s)", from.ConfigMapKeyRef.Key, from.ConfigMapKeyRef.Name, optionalText(from.ConfigMapKeyRef.Optional))
	case from.SecretKeyRef != nil:
		return fmt.Sprintf("(key %s of Secret %s%s)", from.SecretKeyRef.Key, from.SecretKeyRef.Name, optionalText(from.SecretKeyRef.Optional))
	}
	return ""
}

func optionalText(optional *bool) string {
	if optional != nil && *optional {
		return ", optional"
	}
	return ""
}

func envFromText(from *corev1.EnvFromSource) string {
	text := ""
	switch {
	case from.ConfigMapRef != nil:
		text = "ConfigMap " + from.ConfigMapRef.Name + optionalText(from.ConfigMapRef.Optional)
	case from.SecretRef != nil:
		text = "Secret " + from.SecretRef.Name + optionalText(from.SecretRef.Optional)
	}
	if from.Prefix != "" {
		text += ", with the prefix " + from.Prefix
	}
	return text
}

// mounts prints a container's envFrom sources and volume mounts.
func (d *description) mounts(c *corev1.Container) {
	var from, mounts []string
	for i := range c.EnvFrom {
		from = append(from, envFromText(&c.EnvFrom[i]))
	}
	for i := range c.VolumeMounts {
		m := &c.VolumeMounts[i]
		text := m.MountPath + " from " + m.Name
		switch {
		case m.SubPath != "":
			text += ", " + m.SubPath
		case m.SubPathExpr != "":
			text += ", " + m.SubPathExpr
		}
		if m.ReadOnly {
			text += ", read-only"
		}
		mounts = append(mounts, text)
	}
	if len(from) > 0 {
		d.putList("Environment from", from)
	}
	if len(mounts) > 0 {
		d.putList("Mounts", mounts)
	}
}

// volumes prints a Pod's volumes.
func (d *description) volumes(list []corev1.Volume) {
	if len(list) == 0 {
		return
	}
	d.title("Volumes")
	for i := range list {
		d.put(list[i].Name, volumeText(&list[i]))
	}
	d.end()
}

func volumeText(v *corev1.Volume) string {
	switch {
	case v.EmptyDir != nil:
		text := "emptyDir"
		if v.EmptyDir.Medium == corev1.StorageMediumMemory {
			text += " in memory"
		}
		if v.EmptyDir.SizeLimit != nil {
			text += ", at most " + v.EmptyDir.SizeLimit.String()
		}
		return text
	case v.HostPath != nil:
		return v.HostPath.Path + " on the host"
	case v.NFS != nil:
		return "nfs " + v.NFS.Server + ":" + v.NFS.Path
	case v.Ephemeral != nil:
		return "an ephemeral persistentvolumeclaim, deleted with the Pod"
	case v.PersistentVolumeClaim != nil:
		return "persistentvolumeclaim/" + v.PersistentVolumeClaim.ClaimName
	case v.ConfigMap != nil:
		return "ConfigMap " + v.ConfigMap.Name + optionalText(v.ConfigMap.Optional)
	case v.Secret != nil:
		return "Secret " + v.Secret.SecretName + optionalText(v.Secret.Optional)
	case v.DownwardAPI != nil:
		return fmt.Sprintf("downwardAPI, %d files", len(v.DownwardAPI.Items))
	case v.Projected != nil:
		text := fmt.Sprintf("projected, %d sources", len(v.Projected.Sources))
		for i := range v.Projected.Sources {
			if t := v.Projected.Sources[i].ServiceAccountToken; t != nil {
				text += fmt.Sprintf("; %s is a token for %s", t.Path, cmp.Or(t.Audience, "the Kubernetes API"))
			}
		}
		return text
	}
	return kind.OrNone(strings.Join(podspec.VolumeSources(&v.VolumeSource), ", "))
}
