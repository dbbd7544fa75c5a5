package clusterbackups

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ForgetClusterBackup implements ClusterBackupService.
func (h *handler) ForgetClusterBackup(ctx context.Context, req *skeinv1.ForgetClusterBackupRequest) (*skeinv1.ForgetClusterBackupResponse, error) {
	id := req.GetBackupId()
	if !clusterbackup.IsID(id) {
		return nil, backend.BadRequest("the request must have the ID of a backup")
	}

	out := &skeinv1.ForgetClusterBackupResponse{ClusterId: h.Cfg.Cluster.ID}
	var members []*object.BackupMember
	store := h.Cfg.Consensus.Store()
	for _, row := range store.List(object.KindPersistentVolumeClaim, "", "") {
		m, err := object.BackupMemberOf(store, row.Key.Namespace, row.Key.Name)
		switch {
		case err != nil:
			return nil, err
		case m == nil:
		case m.Status.ClusterID == id:
			members = append(members, m)
			out.Claims = append(out.Claims, row.Key.Namespace+"/"+row.Key.Name)
			out.PassphraseFile = cmp.Or(out.GetPassphraseFile(), m.Status.ClusterLocation.PassphraseFile)
		case m.Status.ClusterLocation.ID == id:
			members = append(members, m)
		}
	}

	for batch := range slices.Chunk(members, batchObjects) {
		_, err := h.Store.Volumes().RecordBackup(ctx, batch, func(_ int, status *backup.Status) []backup.Event {
			forgetIn(status, id)
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}

func forgetIn(status *backup.Status, id string) {
	if status.ClusterID == id {
		status.ClusterID = ""
		status.ClusterAt = time.Time{}
		status.ClusterDamagedData = false
	}
	if status.ClusterLocation.ID == id {
		status.ClusterLocation = backup.Location{}
	}
}
