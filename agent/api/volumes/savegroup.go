package volumes

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// groupRequest returns the request for the data of a group, and the volume of its main claim.
func (s *Server) groupRequest(group backupsource.Group) (*skeinv1.ArchiveVolumeRequest, *corev1.PersistentVolume, error) {
	src, volume, err := s.sourceVolume(group.Namespace, group.Claim)
	if err != nil {
		return nil, nil, err
	}
	if err := s.checkNodeAvailable(storage.VolumeNode(volume), group.Claim); err != nil {
		return nil, nil, err
	}
	others, names, err := s.otherSources(volume)
	if err != nil {
		return nil, nil, err
	}

	req := &skeinv1.ArchiveVolumeRequest{Source: withSnapshot(src, group.Members[group.Claim])}
	for i, other := range others {
		snapshot, isMember := group.Members[names[i]]
		if isMember || group.Members == nil {
			req.Others = append(req.Others, withSnapshot(other, snapshot))
		}
	}
	return req, volume, nil
}

func withSnapshot(src *skeinv1.BackupSource, id string) *skeinv1.BackupSource {
	if id != "" {
		src.Aside = backupsource.SnapshotPrefix + id
	}
	return src
}
