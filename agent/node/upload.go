package node

import (
	"cmp"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/node/containerspec"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/placement"
	"github.com/skein-dev/skein/internal/project/inplace"
	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/volume"
)

// isUpload reports whether a volume is the Secret of an inplace.Upload.
func isUpload(pod *corev1.Pod, v *corev1.Volume) bool {
	if v.Secret == nil {
		return false
	}
	template, _ := object.PodTemplateOf(pod)
	mounts, _ := placement.MountsOf(template)
	return mounts.Paths[v.Name] != ""
}

// uploadVolume is like fileVolume for an upload. It also returns the owner of the files that are not
// world-readable, or nil.
func (w *podWorker) uploadVolume(pod *corev1.Pod, v *corev1.Volume) (dir string, owner *container.Owner, _ error) {
	keys, err := containerspec.VolumeFiles(pod, v, w.place())
	if err != nil {
		return "", nil, err
	}
	i := slices.IndexFunc(keys, func(f volume.File) bool { return f.Path == inplace.UploadKey })
	if i < 0 {
		return "", nil, errors.New("secret " + v.Secret.SecretName + " has no key " + inplace.UploadKey)
	}
	uploaded, err := inplace.ParseUpload(keys[i].Data)
	if err != nil {
		return "", nil, err
	}

	var files []volume.File
	for _, f := range uploaded {
		files = append(files, volume.File{Path: f.Path, Data: f.Data, Mode: f.Mode})
		if f.Mode&0o004 == 0 {
			owner = cmp.Or(owner, &container.Owner{UID: f.UID, GID: f.GID})
		}
	}
	dir, err = w.node.cfg.Volumes.Files(string(w.uid), v.Name, files, containerspec.VolumeOwner(pod))
	return dir, owner, err
}
