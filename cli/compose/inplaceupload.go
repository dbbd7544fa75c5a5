package compose

import (
	"errors"
	"io/fs"
	"path"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/project/inplace"
)

// upload adds the Secret of a path that a conversion has left in place. local is the path on this computer.
func (c *converter) upload(u inplace.Upload, local string, m volumeMount) {
	moveBack := `to mount it from the node again, run "` + inplace.ReturnCommand(c.namespace, u.Path) + `"`
	archive, isFile, err := inplace.ReadUpload(resolveLinks(local), path.Base(u.Path))

	switch id := secretKind.kind + "/" + u.Secret; {
	case !m.ReadOnly:
		c.refuse(m.at, "add :ro, or, "+moveBack, "%s is uploaded by each apply, so a service cannot write to it", c.displayPath(local))
	case errors.Is(err, fs.ErrNotExist):
		c.refuse(m.at, "put it there, or, "+moveBack, "%s does not exist, but each apply uploads it", c.displayPath(local))
	case err != nil:
		c.refuse(m.at, moveBack, "cannot upload %s: %s", c.displayPath(local), err)
	case isFile != u.File:
		c.refuse(m.at, moveBack, "cannot upload %s: it has changed between a file and a directory", c.displayPath(local))
	case !c.objects[id]:
		c.objects[id] = true
		c.out.Files = append(c.out.Files, u.Secret)
		c.putFiles(m.at, secretKind, u.Secret, configFile{key: inplace.UploadKey, text: archive})
	}
}

func uploadSource(u inplace.Upload) corev1.VolumeSource {
	return secretKind.source(u.Secret, corev1.SecretVolumeSourceDefaultMode, nil)
}
