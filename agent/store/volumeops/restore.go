package volumeops

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/cluster/migrate"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/removal"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Restore binds claims of one namespace to volumes that were restored on one node.
type Restore struct {
	Namespace, Node string
	Volumes         []RestoredVolume
	// Replace restarts the Pods that use the claims. Without Replace, the restore fails if any Pod
	// uses them.
	Replace bool
	// NodeIsOff is the user's confirmation that lost nodes no longer run those Pods.
	NodeIsOff bool
	// NoRoom is why the node cannot hold the mirrored volumes. Their conversions then wait for room.
	NoRoom string
	// Cluster is the ID of this cluster.
	Cluster string
	// CurrentData means that the volumes continue the claims' data instead of replacing it.
	CurrentData bool
	// ChangesClasses means that StorageClasses change after the volumes are written.
	ChangesClasses bool
}

// group returns the consistency group of the restored volumes. Recording the group keeps the
// volumes together in backups and replicas until a Pod uses them.
func (r *Restore) group() (names []string) {
	if len(r.Volumes) < 2 {
		return nil
	}
	for _, v := range r.Volumes {
		names = append(names, v.ID)
	}
	slices.Sort(names)
	return names
}

// A RestoredVolume is a volume that was populated from a backup.
type RestoredVolume struct {
	Claim, ID string
	// With is set if the volume is restored only because the user named another claim in its group.
	With *storage.GroupRestore
	// Bytes is the size of the restored files, or 0 until they are on the node.
	Bytes int64
	// Directory keeps the volume a directory, whatever its claim requests.
	Directory bool
	// Thin turns a volume that would be reserved in full into a thin one.
	Thin bool
	// ImageSize is the size of the volume's staged image, or 0 if its node has a directory.
	ImageSize int64
	// The remaining fields come from the backup, and are used if the claim must be created.
	Size, Class string
	Manifest    []byte // see [object.ClaimFromBackup]
}

// A RestoreResult reports the effects of a Restore.
type RestoreResult struct {
	Claims []RestoredClaim // in the order of the volumes
	Pods   []string        // the Pods that were deleted so that their owners replace them
	// Stranded lists the deleted Pods that cannot be replaced while their node is lost.
	Stranded []*corev1.Pod
	Warnings []string
}

// A RestoredClaim reports the effect of a Restore on one claim.
type RestoredClaim struct {
	Created  bool   // the claim was created
	Guessed  bool   // the claim's access mode was guessed, because the backup did not record it
	Mirrored bool   // the data is converted to a mirrored volume before any Pod uses it
	Old      string // the claim's previous volume, which is retained like the volume of a deleted claim
}

// CheckRestore returns the error that BindRestored would return now for the claims and their Pods,
// so that a restore can fail before it transfers data. It also returns the Pods that could not be
// replaced because their node is lost.
func (m *Manager) CheckRestore(r Restore) (stranded []*corev1.Pod, err error) {
	var out RestoreResult
	_, err = m.prepareRestore(&r, &out)
	return out.Stranded, err
}

// prepareRestore checks a restore, and returns the operations that restart its Pods.
func (m *Manager) prepareRestore(r *Restore, out *RestoreResult) ([]*logv1.Op, error) {
	if err := lookup.CheckNamespace(m.cfg.Rows(), r.Namespace, nil); err != nil {
		return nil, err
	}
	for _, v := range r.Volumes {
		if problems := validation.IsDNS1123Subdomain(v.Claim); len(problems) > 0 {
			return nil, reject.Errorf(reject.Invalid, "", "%.300q is not a valid claim name: %s", v.Claim, problems[0])
		}
		if err := m.checkReplaceable(r.Namespace, v.Claim); err != nil {
			return nil, err
		}
	}
	return m.restartUsers(r, out)
}

// checkReplaceable rejects a claim that is being deleted. It also rejects a claim whose volume was
// created manually, because the application would silently stop using that volume's directory.
func (m *Manager) checkReplaceable(namespace, name string) error {
	row, exists := m.cfg.Rows().Get(state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name})
	if !exists {
		return nil
	}
	claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
	if err != nil {
		return err
	}
	if claim.DeletionTimestamp != nil {
		return reject.Errorf(reject.Refused, "wait until the claim is deleted, or use a different name", "persistentvolumeclaim %q is being deleted; nothing was changed", name)
	}
	if row, exists = m.cfg.Rows().Get(state.Key{Kind: object.KindPersistentVolume, Name: claim.Spec.VolumeName}); !exists {
		return nil
	}
	volume, err := object.Decode[corev1.PersistentVolume](row)
	if err == nil && (!storage.IsManaged(volume)) {
		err = reject.Errorf(reject.Refused, "restore into a claim with a different name, and copy the files you need from there", "persistentvolumeclaim %q is bound to persistentvolume %q, which was created manually and "+
			"cannot be replaced; nothing was changed", name, volume.Name)
	}
	return err
}

// BindRestored completes a restore in one transaction. It creates the claims that do not exist,
// binds all claims to their restored volumes, and restarts the Pods that use them.
func (m *Manager) BindRestored(ctx context.Context, r Restore) (out RestoreResult, err error) {
	err = m.cfg.Path.Transact(ctx, func() ([]*logv1.Op, error) {
		out = RestoreResult{}
		return m.restoreOps(r, &out)
	})
	return out, err
}

// BindAllRestored is like BindRestored for several restores of different claims.
func (m *Manager) BindAllRestored(ctx context.Context, restores []Restore) (results []RestoreResult, err error) {
	err = m.cfg.Path.Transact(ctx, func() (all []*logv1.Op, _ error) {
		results = make([]RestoreResult, len(restores))
		for i, r := range restores {
			ops, err := m.restoreOps(r, &results[i])
			if err != nil {
				return nil, err
			}
			all = append(all, ops...)
		}
		return withoutRepeatedPods(all), nil
	})
	return results, err
}

// withoutRepeatedPods keeps one deletion of a Pod that uses the claims of several restores.
func withoutRepeatedPods(ops []*logv1.Op) []*logv1.Op {
	seen := map[types.NamespacedName]bool{}
	return slices.DeleteFunc(ops, func(op *logv1.Op) bool {
		if op.GetKey().GetKind() != object.KindPod {
			return false
		}

		pod := types.NamespacedName{Namespace: op.GetKey().GetNamespace(), Name: op.GetKey().GetName()}
		repeated := seen[pod]
		seen[pod] = true
		return repeated
	})
}

// restoreOps returns the operations that complete a restore, and records their effects in out.
func (m *Manager) restoreOps(r Restore, out *RestoreResult) ([]*logv1.Op, error) {
	ops, err := m.prepareRestore(&r, out)
	if err != nil {
		return nil, err
	}
	inventory, err := lookup.StorageInventory(m.cfg.Rows(), nil)
	if err != nil {
		return nil, err
	}
	for i := range r.Volumes {
		v := &r.Volumes[i]
		if _, exists := m.cfg.Rows().Get(state.Key{Kind: object.KindPersistentVolume, Name: v.ID}); exists {
			return nil, reject.Errorf(reject.Refused, "run the command again", "the new data of claim %s was discarded after a change of leader", v.Claim)
		}

		claim, version, err := m.claimFor(r.Namespace, v)
		if err != nil {
			return nil, err
		}
		result := RestoredClaim{Created: version == 0}
		result.Guessed = result.Created && object.ClaimFromBackup(v.Manifest, r.Namespace, v.Claim) == nil
		if lookup.HasVolume(m.cfg.Rows(), claim) {
			result.Old = claim.Spec.VolumeName
		}
		kind, err := m.restoredKind(inventory, claim, v)
		if err != nil {
			return nil, err
		}
		result.Mirrored = kind != object.SavedDirectory && v.ImageSize == 0
		pv := m.restoredVolume(claim, v.ID, r.Node)
		planThin(pv, inventory.Volumes[result.Old], kind)
		if class := inventory.Classes[inventory.ClassOf(claim)]; class != nil && class.ReclaimPolicy != nil {
			pv.Spec.PersistentVolumeReclaimPolicy = *class.ReclaimPolicy
		}
		storage.BindClaim(claim, pv)
		volumeState, err := object.VolumeStateOf(m.cfg.Rows(), pv)
		if err != nil {
			return nil, err
		}
		volumeState.Group = r.group()
		volumeState.RestoredWith = v.With
		if volumeState.DataReplaced, err = m.dataReplaced(&r, inventory.Volumes[result.Old]); err != nil {
			return nil, err
		}
		if v.ImageSize > 0 {
			volumeState.Mirror = m.bindImage(pv, kind, v.ImageSize)
		}
		if result.Mirrored {
			volumeState.AwaitsMirror = true
			volumeState.Move = &storage.VolumeMove{To: r.Node, Since: m.cfg.Now().UTC().Truncate(time.Millisecond), Convert: storage.ToMirrored, Stopping: true}
			volumeState.Move.Problem = r.NoRoom
		}
		putVolume, err := object.PutVolumeState(m.cfg.Rows(), pv, volumeState)
		if err != nil {
			return nil, err
		}
		putClaim, err := object.Put(claim, version)
		if err != nil {
			return nil, err
		}
		ops = append(append(ops, putVolume...), putClaim)
		out.Claims = append(out.Claims, result)
	}
	pause, err := m.pauseRecreated(&r, out)
	return append(ops, pause...), err
}

// dataReplaced returns the VolumeState.DataReplaced of a restored volume. old is the claim's previous
// volume, or nil.
func (m *Manager) dataReplaced(r *Restore, old *corev1.PersistentVolume) (time.Time, error) {
	switch {
	case !r.CurrentData:
		return m.cfg.Now().UTC().Truncate(time.Millisecond), nil
	case old == nil:
		return time.Time{}, nil
	}

	previous, err := object.VolumeStateOf(m.cfg.Rows(), old)
	return previous.DataReplaced, err
}

// DiscardRestored records the volumes of a failed restore as deleted, so that their node removes
// the data. It skips volumes that already have a PersistentVolume, because a BindRestored call that
// timed out may still have been committed.
func (m *Manager) DiscardRestored(ctx context.Context, r Restore) error {
	return m.cfg.Path.Transact(ctx, func() (ops []*logv1.Op, _ error) {
		for _, v := range r.Volumes {
			if _, bound := m.cfg.Rows().Get(state.Key{Kind: object.KindPersistentVolume, Name: v.ID}); bound {
				continue
			}
			pv := m.restoredVolume(&corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: r.Namespace, Name: v.Claim}}, v.ID, r.Node)
			storage.DiscardVolume(pv, m.cfg.Now())
			storage.ExpireVolume(pv, m.cfg.Now())
			op, err := object.Put(pv, 0)
			if err != nil {
				return nil, err
			}
			ops = append(ops, op)
		}
		return ops, nil
	})
}

// RecordBackup updates the backup status of claims, and returns the Events for each.
func (m *Manager) RecordBackup(ctx context.Context, members []*object.BackupMember, change object.BackupChange) (events [][]backup.Event, err error) {
	err = m.cfg.Path.Transact(ctx, func() (ops []*logv1.Op, err error) {
		ops, events, err = object.UpdateBackupStatus(m.cfg.Rows(), members, m.cfg.Now(), change)
		return ops, err
	})
	return events, err
}

func (m *Manager) restoredVolume(claim *corev1.PersistentVolumeClaim, id, node string) *corev1.PersistentVolume {
	pv := storage.ProvisionedVolume{Claim: claim, Node: node, UID: m.cfg.UID(), Now: metav1.Time{Time: m.cfg.Now()}.Rfc3339Copy()}.Object()
	pv.Name = id
	pv.Spec.CSI.VolumeHandle = id
	storage.SetOwnership(pv, storage.Ownership{Generation: 1}) // not new: the node must never substitute an empty directory
	return pv
}

// claimFor returns the claim to bind to v and its version, which is 0 for a new claim.
func (m *Manager) claimFor(namespace string, v *RestoredVolume) (*corev1.PersistentVolumeClaim, uint64, error) {
	key := state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: v.Claim}
	if row, exists := m.cfg.Rows().Get(key); exists {
		claim, err := object.Decode[corev1.PersistentVolumeClaim](row)
		return claim, row.Version, err
	}
	if claim := object.ClaimFromBackup(v.Manifest, namespace, v.Claim); claim != nil {
		claim.UID = types.UID(m.cfg.UID())
		claim.Generation = 1
		claim.CreationTimestamp = metav1.Time{Time: m.cfg.Now()}.Rfc3339Copy()
		return claim, 0, migrate.Object(claim, migrate.Rows(m.cfg.Rows()))
	}
	size, err := resource.ParseQuantity(v.Size)
	if err != nil || size.Sign() <= 0 {
		return nil, 0, reject.Errorf(reject.Invalid, "create the claim first, then restore into it", "the backup does not record the size of claim %q", v.Claim)
	}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{
		Namespace: namespace, Name: v.Claim, UID: types.UID(m.cfg.UID()), Generation: 1, CreationTimestamp: metav1.Time{Time: m.cfg.Now()}.Rfc3339Copy(),
	}}
	// The access mode is immutable, so choose the mode that a later apply most likely uses. Claims
	// for the directories that a Compose file mounts use this mode too.
	claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: size}
	if v.Class != "" {
		claim.Spec.StorageClassName = &v.Class
	}
	podspec.DefaultClaimSpec(&claim.Spec)
	return claim, 0, nil
}

// restartUsers returns the operations that delete the Pods that use a restore's claims, and records
// the Pods in out. It ignores unscheduled Pods, because they get the new volumes when they are
// placed.
func (m *Manager) restartUsers(r *Restore, out *RestoreResult) (ops []*logv1.Op, err error) {
	inUse := ""
	hint := "stop the Pods first, for example with \"skein scale\" to 0 replicas, or use --replace to " +
		"restart them with the restored data"
	for _, row := range m.cfg.Rows().List(object.KindPod, r.Namespace, "") {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return nil, err
		}
		i := slices.IndexFunc(r.Volumes, func(v RestoredVolume) bool { return slices.Contains(core.Claims(pod), v.Claim) })
		if core.PodFinished(pod) || pod.Spec.NodeName == "" || i < 0 {
			continue
		}
		out.Pods = append(out.Pods, pod.Name)
		inUse = cmp.Or(inUse, r.Volumes[i].Claim)
		stranded := core.StaysWithNode(pod) && lookup.NodeIsLost(m.cfg.Rows(), pod.Spec.NodeName)
		switch {
		case !r.Replace:
			if stranded { // scaling down would not delete the Pod
				hint = "node " + pod.Spec.NodeName + " is lost; if it is powered off and will stay off, add --replace --node-is-off"
			}
		case metav1.GetControllerOf(pod) == nil:
			return nil, reject.Errorf(reject.Refused, "delete the Pod first, and recreate it after the restore", "pod/%s uses persistentvolumeclaim %q and has no controller to recreate it; nothing was changed", pod.Name, r.Volumes[i].Claim)
		case stranded && r.NodeIsOff:
			ops = append(ops, object.Remove(row, m.cfg.Now()))
		default:
			if stranded {
				out.Stranded = append(out.Stranded, pod)
			}
			op, err := removal.DeletePod(row, -1, m.cfg.Now())
			if err != nil {
				return nil, err
			}
			if op != nil {
				ops = append(ops, op)
			}
		}
	}
	if len(out.Pods) > 0 && !r.Replace {
		return nil, reject.Errorf(reject.Refused, hint, "persistentvolumeclaim %q is in use by pod/%s; nothing was changed", inUse, strings.Join(out.Pods, ", pod/"))
	}
	return ops, nil
}
