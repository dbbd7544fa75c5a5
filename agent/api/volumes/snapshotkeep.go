package volumes

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/directories"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// KeepVolumeSnapshot removes the expiry of a snapshot. An undo needs all the data of its release, so this also
// keeps the release's snapshot of the other kind.
func (h *snapshotHandler) KeepVolumeSnapshot(ctx context.Context, req *skeinv1.KeepVolumeSnapshotRequest) (*skeinv1.KeepVolumeSnapshotResponse, error) {
	namespace := backend.NamespaceOrDefault(req.GetNamespace())
	target, err := h.Directories.Find(namespace, req.GetClaim(), req.GetName())
	if err != nil {
		return nil, err
	}

	out := &skeinv1.KeepVolumeSnapshotResponse{}
	id, err := h.keepNamed(ctx, target, req, out)
	if err != nil {
		return nil, err
	}

	data, err := h.dataWithDirectories(namespace, id)
	if data == nil || err != nil {
		return out, err
	}
	for _, claim := range data.In(storage.ClaimSaved) {
		snapshot, _ := h.recordedSnapshot(namespace, claim.Claim, claim.Snapshot)
		if snapshot == nil || snapshot.Phase != storage.SnapshotReady || slices.Contains(out.GetClaims(), claim.Claim) {
			continue
		}

		key := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: claim.Claim}
		claims, err := h.Cfg.Snapshotter.KeepSnapshot(ctx, key, snapshot.Name)
		if err != nil {
			return nil, err
		}
		out.Claims = append(out.Claims, claims...)
	}
	return out, target.Keep(ctx, data.Directories.Snapshot, out)
}

// keepNamed keeps the snapshot that a request names, and returns its ID.
func (h *snapshotHandler) keepNamed(ctx context.Context, target *directories.Target, req *skeinv1.KeepVolumeSnapshotRequest, out *skeinv1.KeepVolumeSnapshotResponse) (string, error) {
	if target.IsDirectory {
		id, err := target.SnapshotID()
		if err != nil {
			return "", err
		}
		return id, target.Keep(ctx, id, out)
	}

	key, err := h.claimKey(req.GetNamespace(), target.Name)
	if err != nil {
		return "", err
	}
	out.Claims, err = h.Cfg.Snapshotter.KeepSnapshot(ctx, key, req.GetName())
	if err != nil {
		return "", err
	}

	if v := h.VolumeOf(key.Namespace, key.Name); v != nil {
		if mirror := h.VolumeState(v).Mirror; mirror != nil && mirror.SnapshotNamed(req.GetName()) != nil {
			return mirror.SnapshotNamed(req.GetName()).ID, nil
		}
	}
	return "", nil
}

// dataWithDirectories returns the data of the release that has a snapshot, if that data includes directories.
func (h *snapshotHandler) dataWithDirectories(namespace, id string) (*release.Data, error) {
	history, err := object.ReadHistory(h.Cfg.Consensus.Store(), object.ProjectHistoryKey(namespace))
	if err != nil {
		return nil, err
	}

	hasID := func(claim storage.ReleaseClaim) bool { return claim.Snapshot == id }
	for _, r := range history.Releases {
		if !r.Data.DirectoriesAre(storage.ClaimSaved) {
			continue
		}
		if r.Data.Directories.Snapshot == id || slices.ContainsFunc(r.Data.In(storage.ClaimSaved), hasID) {
			return r.Data, nil
		}
	}
	return nil, nil
}
