package object

import (
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A BackupMember is a claim with a volume that skein manages. Its objects must not be modified.
type BackupMember struct {
	Claim  *corev1.PersistentVolumeClaim
	Volume *corev1.PersistentVolume
	Status backup.Status
}

// getOptional returns a shared object, or nil if it does not exist.
func getOptional[T any](store Getter, key state.Key) (*T, error) {
	row, ok := store.Get(key)
	if !ok {
		return nil, nil
	}
	return Shared[T](row)
}

// BackupMemberOf returns the named claim with its volume, or nil if the claim has no volume that
// skein manages.
func BackupMemberOf(store Getter, namespace, name string) (*BackupMember, error) {
	claim, err := getOptional[corev1.PersistentVolumeClaim](store, state.Key{Kind: KindPersistentVolumeClaim, Namespace: namespace, Name: name})
	if err != nil || claim == nil {
		return nil, err
	}
	volume, err := getOptional[corev1.PersistentVolume](store, state.Key{Kind: KindPersistentVolume, Name: claim.Spec.VolumeName})
	if err != nil || volume == nil || !storage.IsManaged(volume) {
		return nil, err
	}
	recorded, err := SharedVolumeState(store, volume)
	if err != nil {
		return nil, err
	}
	return &BackupMember{Claim: claim, Volume: volume, Status: recorded.Backup}, nil
}

// HasData reports whether a container has used the volume and the claim is not being deleted.
func (m *BackupMember) HasData() bool {
	return m.Claim.DeletionTimestamp == nil && !storage.OwnershipOf(m.Volume).New
}

// others returns the other claims of m's consistency group.
func (m *BackupMember) others(store Getter) ([]*BackupMember, error) {
	volumes, err := VolumeGroup(store, m.Volume)
	if err != nil {
		return nil, err
	}
	var others []*BackupMember
	for _, v := range volumes {
		if v.Name == m.Volume.Name || v.Spec.ClaimRef == nil {
			continue
		}
		other, err := BackupMemberOf(store, m.Claim.Namespace, v.Spec.ClaimRef.Name)
		if err != nil {
			return nil, err
		}
		if other != nil && other.Volume.Name == v.Name {
			others = append(others, other)
		}
	}
	return others, nil
}

// BackupPlanOf returns the backup plan of a claim, or nil if it has none. If the claim does not
// exist, it returns the namespace's plan.
func BackupPlanOf(store *state.Store, namespace, claim string) (*backup.Plan, error) {
	var sets [2]map[string]string
	for i, key := range []state.Key{{Kind: KindPersistentVolumeClaim, Namespace: namespace, Name: claim}, {Kind: KindNamespace, Name: namespace}} {
		row, ok := store.Get(key)
		if !ok {
			continue
		}
		obj, err := SharedAny(row)
		if err != nil {
			return nil, err
		}
		sets[i] = obj.GetAnnotations()
	}
	m, err := BackupMemberOf(store, namespace, claim)
	var others []*BackupMember
	if m != nil {
		others, err = m.others(store)
	}
	if err != nil {
		return nil, err
	}
	var group []map[string]string
	for _, other := range others {
		group = append(group, other.Claim.Annotations)
	}
	plan, err := backup.PlanOf(sets[0], sets[1], group...)
	if err != nil || plan == nil {
		return plan, err
	}

	origin, _, err := OriginOf(store)
	if err != nil {
		return nil, err
	}
	_, isCopy := store.Get(ProjectCopyKey(namespace)) // its file names the bucket of its source
	plan.Paused = isCopy || origin.IsPaused(namespace, plan.URL())
	return plan, nil
}

// A BackupGroup is a set of claims whose volumes are frozen and backed up together.
type BackupGroup struct {
	Members  []*BackupMember
	Warnings []string // one per claim that opts out of the group's backups
}

// BackupGroupOf returns m, followed by the claims that are backed up with it.
func BackupGroupOf(store Getter, m *BackupMember) (*BackupGroup, error) {
	others, err := m.others(store)
	if err != nil {
		return nil, err
	}
	g := &BackupGroup{Members: []*BackupMember{m}}
	for _, other := range others {
		if backup.OptsOut(other.Claim.Annotations) {
			g.Warnings = append(g.Warnings, fmt.Sprintf("claim %s is used together with %s, but is not backed up because it has %s=never; after a "+
				"restore, the two claims may be inconsistent",
				other.Claim.Name, m.Claim.Name, backup.AnnotationSchedule))
		} else if other.HasData() {
			g.Members = append(g.Members, other)
		}
	}
	return g, nil
}

// Damaged reports whether a backup of a member has failed verification.
func (g *BackupGroup) Damaged() bool {
	return slices.ContainsFunc(g.Members, func(m *BackupMember) bool { return m.Status.Damage != "" })
}

// Request returns the request for the group's backup that is scheduled at due. The longest
// retention of any member applies to all members.
func (g *BackupGroup) Request(store *state.Store, sealer Sealer, due time.Time) (*skeinv1.StoreVolumeRequest, error) {
	req := &skeinv1.StoreVolumeRequest{Id: backup.ID(due), Full: g.Damaged()}
	for i, m := range g.Members {
		plan, err := BackupPlanOf(store, m.Claim.Namespace, m.Claim.Name)
		if err != nil {
			return nil, err
		}
		if plan == nil {
			return nil, fmt.Errorf("claim %s has no %s", m.Claim.Name, backup.AnnotationTo)
		}
		if _, isCopy := store.Get(ProjectCopyKey(m.Claim.Namespace)); isCopy {
			return nil, fmt.Errorf("project %s is a copy, and writes no backups to a bucket", m.Claim.Namespace)
		}
		if plan.Paused { // any backup also deletes expired ones
			return nil, errors.New(PausedBackupsText(m.Claim.Namespace))
		}
		req.KeepMs = max(req.GetKeepMs(), plan.Keep.Milliseconds())
		part := req
		if i > 0 {
			part = &skeinv1.StoreVolumeRequest{}
			req.Others = append(req.Others, part)
		}
		if part.Target, err = BackupTarget(store, sealer, plan, m.Claim.Namespace, m.Claim.Name); err != nil {
			return nil, err
		}
		if part.Source, err = BackupSource(m.Claim, m.Volume); err != nil {
			return nil, err
		}
	}
	return req, nil
}

// Responses splits a response to Request into one response per member, in order. The first carries
// the group's warnings.
func (g *BackupGroup) Responses(out *skeinv1.StoreVolumeResponse) []*skeinv1.StoreVolumeResponse {
	first := &skeinv1.StoreVolumeResponse{Backup: out.GetBackup(), Damage: out.GetDamage(), Notices: slices.Concat(g.Warnings, out.GetNotices())}
	return append([]*skeinv1.StoreVolumeResponse{first}, out.GetOthers()...)
}

// A BackupChange modifies the backup status of the i'th member, and returns events for its claim.
type BackupChange func(i int, s *backup.Status) []backup.Event

// UpdateBackupStatus re-reads the members and applies change to each. It returns the operations to
// commit and each member's events. It skips a member whose claim is no longer bound to the same
// volume.
func UpdateBackupStatus(store Getter, members []*BackupMember, now time.Time, change BackupChange) ([]*logv1.Op, [][]backup.Event, error) {
	var all []*logv1.Op
	events := make([][]backup.Event, len(members))
	for i, old := range members {
		m, err := BackupMemberOf(store, old.Claim.Namespace, old.Claim.Name)
		if err != nil {
			return nil, nil, err
		}
		if m == nil || m.Volume.UID != old.Volume.UID || m.Volume.Name != old.Volume.Name {
			continue
		}
		recorded, err := VolumeStateOf(store, m.Volume)
		if err != nil {
			return nil, nil, err
		}
		events[i] = change(i, &recorded.Backup)
		volume := m.Volume.DeepCopy()
		recorded.Backup.Annotate(volume)
		ops, err := PutVolumeState(store, volume, recorded)
		if err != nil {
			return nil, nil, err
		}
		claim := m.Claim.DeepCopy()
		recorded.Backup.SetCondition(claim, now)
		claimOps, err := putChanged(store, claim)
		if err != nil {
			return nil, nil, err
		}
		all = slices.Concat(all, ops, claimOps)
	}
	return all, events, nil
}
