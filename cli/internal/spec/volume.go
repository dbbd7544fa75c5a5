package spec

import corev1 "k8s.io/api/core/v1"

// MountedVolume is a parsed --volume flag.
type MountedVolume struct {
	Claim, Path      string
	Size             string
	ReadOnly, Shared bool
	Mirrored         bool
	Directory        bool // mirrored=false
}

// Mount adds the volume mounts to a container and returns the matching Pod volumes.
func Mount(c *corev1.Container, volumes []MountedVolume) (podVolumes []corev1.Volume) {
	seen := map[string]bool{}
	for _, v := range volumes {
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: v.Claim, MountPath: v.Path, ReadOnly: v.ReadOnly})
		if !seen[v.Claim] {
			seen[v.Claim] = true
			source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: v.Claim}}
			podVolumes = append(podVolumes, corev1.Volume{Name: v.Claim, VolumeSource: source})
		}
	}
	return podVolumes
}
