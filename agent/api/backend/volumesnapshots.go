package backend

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ClaimSnapshots is the resource in the permissions for the snapshots of volumes.
const ClaimSnapshots = "persistentvolumeclaims/snapshots"

// A Snapshotter manages the snapshots of mirrored volumes while this agent is the leader. Its methods
// return once the request is committed. The progress is in the claim's storage.MirrorState.
type Snapshotter interface {
	// TakeSnapshot requests a snapshot of a claim and its group.
	TakeSnapshot(ctx context.Context, claim state.Key, req storage.SnapshotRequest) (storage.SnapshotPlan, error)
	// DeleteSnapshot deletes a snapshot, and returns the claims that it covered.
	DeleteSnapshot(ctx context.Context, claim state.Key, name string) (claims []string, err error)
	// KeepSnapshot removes the expiry of a snapshot, and returns the claims that have it.
	KeepSnapshot(ctx context.Context, claim state.Key, name string) (claims []string, err error)
	// SkipResyncSnapshot lets a resync that is paused for lack of room continue without a snapshot.
	SkipResyncSnapshot(ctx context.Context, claim state.Key) error
	// RevertVolume starts or previews a revert of a claim and its group.
	RevertVolume(ctx context.Context, claim state.Key, req storage.RevertRequest) (storage.RevertPlan, error)
}

// RevertStep describes the current step of a revert. It does not name the snapshot, because users
// who may not list snapshots can read it.
func RevertStep(r *storage.Revert) string {
	switch {
	case r.Undoing != "":
		return "returning to the previous data after a failure (" + r.Undoing + ")"
	case r.Phase == storage.RevertStopping:
		return "stopping the Pods"
	case r.Phase == storage.RevertSaving:
		return "setting the current data aside"
	case r.Phase == storage.RevertChecking:
		return "verifying the snapshot"
	case r.Phase == storage.RevertClearing:
		return "deleting the newer snapshots"
	default:
		return "writing the snapshot's data"
	}
}

// hasFileSystem reports whether a copy that is not in sync has a consistent file system, either in
// its image or in the snapshot from before its resync.
func hasFileSystem(report storage.MirrorCopy) bool {
	_, saved := report.Snapshots.Resync()
	return !report.Partial || saved
}

// describeSnapshots adds the space of the snapshots, a running revert and a paused resync.
func (m *Mirror) describeSnapshots(v *corev1.PersistentVolume, record *storage.MirrorState, primary storage.MirrorCopy) {
	m.SnapshotBytes = primary.Snapshots.Bytes()
	if r := record.Revert; r != nil {
		m.Revert = RevertStep(r)
		m.RevertProblem = r.Problem
	}

	// A paused resync replaces any other cause of a shortage, because it waits for the user.
	if command := m.ResyncRemedy(v); command != "" && m.Problem != "" {
		m.Problem = fmt.Sprintf(`the resync to node %s is paused, because its disk has no room for a snapshot of the old copy; `+
			`free some space there, or run "%s" to continue without one`, m.pausedCopy().GetNode(), command)
	}
}

// ResyncRemedy returns the command that continues a paused resync of v, or "" if there is none.
func (m *Mirror) ResyncRemedy(v *corev1.PersistentVolume) string {
	claim := v.Spec.ClaimRef
	if claim == nil || m.pausedCopy() == nil {
		return ""
	}
	return "skein volume snapshot " + claim.Name + " --skip-for-resync" + ExplicitNamespaceFlag(claim.Namespace)
}

// pausedCopy returns a copy whose resync is paused, or nil.
func (m *Mirror) pausedCopy() *skeinv1.MirrorCopyInfo {
	if i := slices.IndexFunc(m.Copies, (*skeinv1.MirrorCopyInfo).GetResyncPaused); i >= 0 {
		return m.Copies[i]
	}
	return nil
}
