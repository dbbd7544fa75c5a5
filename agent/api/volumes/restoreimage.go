package volumes

import (
	"bytes"
	"io"

	"github.com/skein-dev/skein/agent/store/volumeops"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
)

// deviceSizeFor returns FillVolumeStart.DeviceBytes for one volume of a restore. It replaces the first
// archive, if there is one, by a reader of the same data.
func (s *Server) deviceSizeFor(restore volumeops.Restore, v volumeops.RestoredVolume, archives []io.Reader) (int64, error) {
	if restore.CurrentData {
		return 0, nil // a project's first Pods start with their mirrors in sync
	}
	if len(archives) == 0 {
		return s.Store.Volumes().RestoredDeviceSize(restore, v)
	}

	var head bytes.Buffer
	about, _ := grouparchive.DescribeClaim(io.TeeReader(archives[0], &head)) // the node reports errors
	archives[0] = io.MultiReader(&head, archives[0])
	if about.Claim == "" {
		return 0, nil // an import may be the only copy of its files
	}

	v.Size = about.Size
	v.Class = about.Class
	v.Manifest = about.Manifest
	return s.Store.Volumes().RestoredDeviceSize(restore, v)
}
