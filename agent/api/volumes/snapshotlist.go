package volumes

import (
	"context"
	"slices"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/directories"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ListVolumeSnapshots lists the complete snapshots of a claim or a host path, including those from before its
// conversion.
func (h *snapshotHandler) ListVolumeSnapshots(_ context.Context, req *skeinv1.ListVolumeSnapshotsRequest) (*skeinv1.ListVolumeSnapshotsResponse, error) {
	target, err := h.Directories.Find(req.GetNamespace(), req.GetClaim(), "")
	if err != nil {
		return nil, err
	}
	v := h.VolumeOf(backend.NamespaceOrDefault(req.GetNamespace()), target.Name)
	snapshots, err := h.allSnapshots(target, v)
	if err != nil {
		return nil, err
	}
	if target.IsDirectory || len(snapshots) > 0 {
		return &skeinv1.ListVolumeSnapshotsResponse{Snapshots: snapshots}, nil
	}

	key, err := h.claimKey(req.GetNamespace(), target.Name)
	if err != nil {
		return nil, err
	}
	switch {
	case v == nil:
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `run "skein volume ls" to see its state`,
			"persistentvolumeclaim/%s has no volume, and therefore no snapshots", key.Name)
	case !storage.IsManaged(v):
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "",
			"persistentvolumeclaim/%s has a volume that skein does not manage, and therefore no snapshots", key.Name)
	case !storage.OwnershipOf(v).Mirrored:
		return nil, backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, convertHint(key.Name),
			"persistentvolumeclaim/%s is a directory volume; only mirrored volumes have snapshots", key.Name)
	}
	return &skeinv1.ListVolumeSnapshotsResponse{}, nil
}

// allSnapshots describes the snapshots of both kinds, oldest first. v is the target's volume, or nil.
func (s *Server) allSnapshots(target *directories.Target, v *corev1.PersistentVolume) ([]*skeinv1.VolumeSnapshotInfo, error) {
	snapshots := target.Snapshots()
	if v == nil || !storage.IsManaged(v) || !storage.OwnershipOf(v).Mirrored {
		return snapshots, nil
	}

	mirrored, err := s.snapshotsOf(v)
	return append(snapshots, mirrored...), err
}

// addSnapshots lists the snapshots of the volumes in the namespaces where the caller may do so.
func (s *Server) addSnapshots(ctx context.Context, volumes []*skeinv1.VolumeInfo) error {
	action := authz.Action("list", "", backend.ClaimSnapshots)
	for _, info := range volumes {
		if !s.Allowed(ctx, action.In(info.GetNamespace(), "")) {
			continue
		}
		v := s.volumeNamed(info.GetVolume())
		if v == nil {
			continue
		}

		var err error
		if info.GetKeptUntil() != 0 || info.GetReplaced() { // its claim's name may belong to other data
			info.Snapshots, err = s.snapshotsOf(v)
		} else {
			info.Snapshots, err = s.snapshotsOfClaim(info.GetNamespace(), info.GetClaim(), v)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *Server) snapshotsOfClaim(namespace, claim string, v *corev1.PersistentVolume) ([]*skeinv1.VolumeSnapshotInfo, error) {
	target, err := s.Directories.Find(namespace, claim, "")
	if err != nil {
		return nil, err
	}
	return s.allSnapshots(target, v)
}

// volumeNamed returns a PersistentVolume, or nil if it does not exist or cannot be decoded.
func (s *Server) volumeNamed(name string) *corev1.PersistentVolume {
	row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindPersistentVolume, Name: name})
	if !ok {
		return nil
	}
	v, err := object.Decode[corev1.PersistentVolume](row)
	if err != nil {
		return nil // "volume ls" reports it
	}
	return v
}

// snapshotsOf describes the complete snapshots of a volume, oldest first.
func (s *Server) snapshotsOf(v *corev1.PersistentVolume) ([]*skeinv1.VolumeSnapshotInfo, error) {
	recorded, err := object.VolumeStateOf(s.Cfg.Consensus.Store(), v)
	if err != nil || recorded.Mirror == nil {
		return nil, err
	}

	var out []*skeinv1.VolumeSnapshotInfo
	for _, snapshot := range recorded.Mirror.Snapshots {
		if snapshot.Phase == storage.SnapshotReady {
			out = append(out, s.snapshotInfo(v, snapshot))
		}
	}
	return out, nil
}

func (s *Server) snapshotInfo(v *corev1.PersistentVolume, snapshot storage.Snapshot) *skeinv1.VolumeSnapshotInfo {
	info := &skeinv1.VolumeSnapshotInfo{Name: snapshot.Name, At: snapshot.At.Unix(), Nodes: snapshot.Nodes, Reason: string(snapshot.Reason)}
	if !snapshot.Expires.IsZero() {
		info.Expires = snapshot.Expires.Unix()
		info.KeptAs = string(snapshot.KeptAs)
	}
	info.Bytes, info.Measured = s.snapshotSize(v, snapshot)
	info.Unavailable = !slices.ContainsFunc(snapshot.Nodes, func(node string) bool {
		return backend.UnreadyStatus(s.Cfg.Consensus.Store(), node) == ""
	})

	for _, name := range snapshot.Volumes {
		if member := s.volumeNamed(name); member != nil && member.Spec.ClaimRef != nil {
			info.Claims = append(info.Claims, member.Spec.ClaimRef.Name)
		}
	}
	slices.Sort(info.Claims)
	return info
}

// snapshotSize returns the largest size that a node has reported for a snapshot.
func (s *Server) snapshotSize(v *corev1.PersistentVolume, snapshot storage.Snapshot) (bytes int64, known bool) {
	if s.Cfg.MirrorReports == nil || !storage.IsManaged(v) {
		return 0, false
	}

	for _, node := range snapshot.Nodes {
		report, _ := s.Cfg.MirrorReports(node, v.Spec.CSI.VolumeHandle) // a missing report lists nothing
		for _, held := range report.Snapshots.List {
			if held.ID == snapshot.ID {
				bytes = max(bytes, held.Bytes)
				known = true
			}
		}
	}
	return bytes, known
}
