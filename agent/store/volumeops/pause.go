package volumeops

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// pauseRecreated returns the operations that pause the backups of the claims that a restore creates
// from the backups of another cluster. The claims get that cluster's schedules and destinations.
func (m *Manager) pauseRecreated(r *Restore, out *RestoreResult) ([]*logv1.Op, error) {
	urls, err := m.foreignDestinations(r, out)
	if err != nil || len(urls) == 0 {
		return nil, err
	}

	origin, version, err := object.OriginOf(m.cfg.Rows())
	if err != nil {
		return nil, err
	}
	paused := false
	for _, url := range urls {
		if origin.Pause(r.Namespace, url) {
			paused = true
		}
	}
	if !paused {
		return nil, nil
	}

	if version == 0 {
		origin.UID = types.UID(m.cfg.UID())
	}
	out.Warnings = append(out.Warnings, object.PausedBackupsText(r.Namespace))
	op, err := object.Put(origin, version)
	return []*logv1.Op{op}, err
}

// foreignDestinations returns the destinations that the recreated claims of another cluster would
// back up to. It omits those that this cluster already uses, so that its own backups continue.
func (m *Manager) foreignDestinations(r *Restore, out *RestoreResult) ([]string, error) {
	var sets []map[string]string
	for i, v := range r.Volumes {
		claim := object.ClaimFromBackup(v.Manifest, r.Namespace, v.Claim)
		if !out.Claims[i].Created || claim == nil {
			continue
		}
		own, err := m.isOwnBackup(r.Cluster, v.Manifest)
		if err != nil {
			return nil, err
		}
		if !own {
			sets = append(sets, claim.Annotations)
		}
	}
	if len(sets) == 0 {
		return nil, nil
	}

	if row, ok := m.cfg.Rows().Get(state.Key{Kind: object.KindNamespace, Name: r.Namespace}); ok {
		namespace, err := object.Meta(row)
		if err != nil {
			return nil, err
		}
		sets = append(sets, namespace.GetAnnotations())
	}
	if !slices.ContainsFunc(sets, backup.HasSchedule) {
		return nil, nil
	}
	used, err := m.usedDestinations(r.Namespace)
	return slices.DeleteFunc(backup.Destinations(sets...), func(url string) bool { return used[url] }), err
}

// isOwnBackup reports whether the cluster with an ID created a volume backup. Releases up to 0.4.0
// do not record the cluster. Such a backup counts as its own if it still has a volume of the claim.
func (m *Manager) isOwnBackup(id string, manifest []byte) (bool, error) {
	creator, claim := object.OriginOfBackup(manifest)
	if creator != "" {
		return creator == id, nil
	}
	for _, row := range m.cfg.Rows().List(object.KindPersistentVolume, "", "") {
		v, err := object.Decode[corev1.PersistentVolume](row)
		if err != nil {
			return false, err
		}
		if ref := v.Spec.ClaimRef; ref != nil && ref.Namespace == claim.Namespace && ref.Name == claim.Name {
			return true, nil
		}
	}
	return false, nil
}

// usedDestinations returns the destinations of the claims in a namespace that have been backed up.
func (m *Manager) usedDestinations(namespace string) (map[string]bool, error) {
	used := map[string]bool{}
	for _, row := range m.cfg.Rows().List(object.KindPersistentVolumeClaim, namespace, "") {
		member, err := object.BackupMemberOf(m.cfg.Rows(), namespace, row.Key.Name)
		if err != nil {
			return nil, err
		}
		if member == nil || member.Status.ID == "" {
			continue
		}
		if plan, err := object.BackupPlanOf(m.cfg.Rows(), namespace, row.Key.Name); err == nil && plan != nil {
			used[plan.URL()] = true
		}
	}
	return used, nil
}
