package volumes

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/volumeops"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// justRestoredFor is how long after a group restore a request to restore another claim of the group
// is treated as already done.
const justRestoredFor = 10 * time.Minute

// justRestored supports scripts that restore each claim of a Pod in turn. The first request
// restores the whole group and starts the Pod, so the next request would fail because its claim is
// in use. justRestored returns a no-op response in that case, and nil otherwise.
func (s *Server) justRestored(restore volumeops.Restore, name string) *skeinv1.RestoreVolumeResponse {
	v := s.boundVolume(restore.Namespace, name)
	if v == nil || restore.Replace || s.Cfg.Now().Sub(v.CreationTimestamp.Time) > justRestoredFor {
		return nil
	}
	groupRestore := s.VolumeState(v).RestoredWith
	if groupRestore == nil || !slices.ContainsFunc(restore.Volumes, func(other volumeops.RestoredVolume) bool { return other.Claim == groupRestore.Claim }) {
		return nil
	}
	notice := fmt.Sprintf("%s was just restored together with %s and is in use, so it was left unchanged; to restore "+
		"the group from this backup instead, add --replace", name, groupRestore.Claim)
	return &skeinv1.RestoreVolumeResponse{
		Node: storage.VolumeNode(v), Volume: v.Name,
		Filled: &skeinv1.FilledVolume{MomentUnixMs: groupRestore.At.UnixMilli(), Files: groupRestore.Files, Bytes: groupRestore.Bytes, Notices: []string{notice}},
	}
}

// onlyLostData reports whether all claims being restored have lost their data permanently. Their Pods
// cannot run, so the restore may restart them without --replace.
func (s *Server) onlyLostData(restore volumeops.Restore) bool {
	return !slices.ContainsFunc(restore.Volumes, func(r volumeops.RestoredVolume) bool {
		v := s.boundVolume(restore.Namespace, r.Claim)
		return v == nil || !s.VolumeState(v).Unrecoverable()
	})
}

// boundVolume returns the volume of a claim that is not being deleted, or nil.
func (s *Server) boundVolume(namespace, name string) *corev1.PersistentVolume {
	rows := s.Cfg.Consensus.Store()
	row, ok := rows.Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name})
	if !ok {
		return nil
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil || claim.DeletionTimestamp != nil {
		return nil
	}
	if row, ok = rows.Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName}); !ok {
		return nil
	}
	v, _ := object.Decode[corev1.PersistentVolume](row) // CheckRestore returns the error
	return v
}
