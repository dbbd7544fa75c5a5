package volumes

import (
	"context"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/volumeops"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Filling describes a claim whose first files a node reads from its own disk.
type Filling struct {
	Namespace, Claim, Node string
	Manifest               []byte // see object.ClaimFromBackup
	Bytes                  int64  // an estimate
	// Fill makes the node create the volume.
	Fill func(context.Context, *skeinv1.FillVolumeStart) (*skeinv1.FilledVolume, error)
}

// FillClaim creates a volume, and then creates its claim or replaces that claim's volume. It returns notices
// about files that were left out. It must run on the leader.
func (s *Server) FillClaim(ctx context.Context, f Filling) (notices []string, err error) {
	v := volumeops.RestoredVolume{Claim: f.Claim, ID: "pvc-" + s.Cfg.UID(), Manifest: f.Manifest}
	restore := volumeops.Restore{
		Namespace: f.Namespace, Node: f.Node, Cluster: s.Cfg.Cluster.ID, CurrentData: true, Volumes: []volumeops.RestoredVolume{v},
	}
	if _, err := s.Store.Volumes().CheckRestore(restore); err != nil {
		return nil, err
	}

	placement, err := s.placeRestore(ctx, restore, f.Node, []restoreSource{{claim: f.Claim, size: f.Bytes}})
	if err != nil {
		return nil, err
	}
	defer placement.Release()
	if placement.NoRoom != "" {
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "%s", placement.NoRoom)
	}
	defer s.protectStaged(restore.Volumes)()

	start := &skeinv1.FillVolumeStart{Volume: v.ID, Archives: 1}
	start.DeviceBytes, err = s.Store.Volumes().RestoredDeviceSize(restore, v)
	if err != nil {
		return nil, err
	}

	filled, err := f.Fill(ctx, start)
	if err == nil {
		restore.Volumes[0].Bytes = filled.GetBytes()
		if filled.GetImageBytes() > 0 {
			restore.Volumes[0].ImageSize = start.GetDeviceBytes()
		}
		err = s.reserveImages(ctx, &restore, placement)
	}
	if err == nil {
		_, err = s.Store.Volumes().BindRestored(ctx, restore)
	}
	if err != nil {
		s.discard(ctx, restore)
		return nil, err
	}
	return filled.GetNotices(), nil
}

// UsedBytes returns the size of a volume's data, or 0 if its node has not measured it.
func (s *Server) UsedBytes(ctx context.Context, pv *corev1.PersistentVolume) (int64, error) {
	usage, err := s.diskUsage(ctx, storage.VolumeNode(pv))
	if err != nil {
		return 0, err
	}

	for _, v := range usage.GetVolumes() {
		if v.GetId() == pv.Name && !v.GetDeleted() {
			return v.GetBytes(), nil
		}
	}
	return 0, nil
}
