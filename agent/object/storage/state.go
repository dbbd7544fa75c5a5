package storage

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// A VolumeState is the leader's record of a PersistentVolume's replicas, moves and backups. It has
// the name of the PersistentVolume.
type VolumeState struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	// VolumeUID distinguishes the PersistentVolume from an earlier one with the same name.
	VolumeUID types.UID `json:"volumeUID,omitempty"`
	// Group lists the PersistentVolumes of the volume's consistency group, sorted and including
	// this one. It is empty if no Pod uses the volume together with another.
	Group    []string        `json:"group,omitempty"`
	Replicas []VolumeReplica `json:"copies,omitempty"`
	Move     *VolumeMove     `json:"move,omitempty"`
	// Mirror is set for a mirrored volume, which has no Replicas, and for a directory that is being
	// converted. Ownership.Mirrored says which of the two has the data.
	Mirror *MirrorState `json:"mirror,omitempty"`
	// Unconfirmed is set while a mirrored volume waits for its copies after a recovery of the cluster.
	Unconfirmed *UnconfirmedMirror `json:"unconfirmed,omitempty"`
	// FormerMirror is the last record of the volume's discarded mirror. It lets nodes remove their
	// copies, and the next record continues its counters.
	FormerMirror *mirrorstate.Record `json:"formerMirror,omitempty"`
	// AwaitsMirror is true for a restored directory that must become a mirrored volume before any
	// Pod uses it.
	AwaitsMirror bool `json:"awaitsMirror,omitempty"`
	// AwaitsReplica is true for the data of a deleted claim whose last replica was on a removed node,
	// until another node takes one.
	AwaitsReplica bool `json:"awaitsReplica,omitempty"`
	// ConversionProblem is why the most recent conversion was canceled.
	ConversionProblem string `json:"conversionProblem,omitempty"`
	// Quarantined lists the data that earlier owners still have.
	Quarantined []QuarantinedData `json:"asides,omitempty"`
	// Pods are bare Pods that were stopped for a move or failover and must be created again.
	Pods []*corev1.Pod `json:"pods,omitempty"`
	// MissingSince is set while the owner is running but does not have the data, for example
	// because it was reinstalled.
	MissingSince time.Time `json:"missingSince,omitzero"`
	// Failover is the most recent failover of a directory. MirrorState has that of a mirrored volume.
	Failover *VolumeFailover `json:"failover,omitempty"`
	// FailoverProblem explains why a failover would be refused although a replica exists.
	FailoverProblem string        `json:"failoverProblem,omitempty"`
	Backup          backup.Status `json:"backup,omitzero"`
	// RestoredWith is set if the volume was created by the restore of another claim of its group.
	RestoredWith *GroupRestore `json:"restoredWith,omitempty"`
	// DataReplaced is when a restore, an import or a revert last gave the claim other data. Failovers,
	// moves and conversions do not change it.
	DataReplaced time.Time `json:"dataReplaced,omitzero"`
}

// NewVolumeState returns the empty state of a PersistentVolume.
func NewVolumeState(v *corev1.PersistentVolume) *VolumeState {
	return &VolumeState{ObjectMeta: metav1.ObjectMeta{Name: v.Name, UID: "state-" + v.UID}, VolumeUID: v.UID}
}

// A GroupRestore describes how a volume was restored together with another claim.
type GroupRestore struct {
	Claim string    `json:"claim"` // the claim that the user named
	At    time.Time `json:"at"`    // the time of the data
	Files int64     `json:"files"`
	Bytes int64     `json:"bytes"`
}

// Missing reports whether the owner of the volume has lost its data.
func (s *VolumeState) Missing() bool { return !s.MissingSince.IsZero() }

// Reverting reports whether the volume is being returned to a snapshot.
func (s *VolumeState) Reverting() bool { return s.Mirror != nil && s.Mirror.Revert != nil }

// Unrecoverable reports whether the owner has lost the data, and no other node has any of it.
func (s *VolumeState) Unrecoverable() bool {
	return s.Missing() && len(s.Quarantined) == 0 && !slices.ContainsFunc(s.Replicas, func(c VolumeReplica) bool { return !c.At.IsZero() })
}

// A VolumeAssignment lists the volumes that one node owns or replicates. It has the node's name.
// The leader writes it, and only that node acts on it.
type VolumeAssignment struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	// Volumes is keyed by volume ID. It is nil until the leader has assigned volumes for the first
	// time. Once the map is not nil, the node removes any replica that is missing from the map.
	Volumes map[string]NodeVolume `json:"volumes"`
	// Mirrors holds the node's copies of mirrored volumes, by volume ID. They are not in Volumes.
	Mirrors map[string]NodeMirror `json:"mirrors,omitempty"`
	// Deleted maps the node's volumes whose claims were deleted to their retention deadlines.
	Deleted map[string]time.Time `json:"deleted,omitempty"`
}

// NewVolumeAssignment returns the empty assignment of a node.
func NewVolumeAssignment(node string, uid types.UID) *VolumeAssignment {
	return &VolumeAssignment{ObjectMeta: metav1.ObjectMeta{Name: node, UID: "volumes-" + uid}}
}

// A NodeVolume is the part of a VolumeAssignment that describes one volume.
type NodeVolume struct {
	Claim      string `json:"claim"` // namespace/name
	Generation int64  `json:"generation"`
	Size       int64  `json:"size,omitempty"`  // requested bytes
	Owner      string `json:"owner,omitempty"` // empty if this node is the owner
	// Quarantined names data that this node kept when it was an earlier owner. The volume resumes
	// from that data.
	Quarantined string `json:"aside,omitempty"`
	// Remove tells the node to remove its replica immediately.
	Remove bool `json:"remove,omitempty"`
	// KeepQuarantined tells the node to keep its quarantined data regardless of age, because that
	// data may be the newest copy of the volume.
	KeepQuarantined bool `json:"keepAside,omitempty"`

	// The remaining fields are set only for the owner.

	Replicas []string `json:"copies,omitempty"` // nodes to replicate to
	// Interval is the pause between two syncs. It is the same for all volumes of a consistency group,
	// and 0 if the node chooses it.
	Interval time.Duration `json:"interval,omitempty"`
	// Lost lists the nodes in Replicas that have lost their replica and need a new one now.
	Lost []string    `json:"lost,omitempty"`
	Move *VolumeMove `json:"move,omitempty"`
	// Group has the same value for all volumes of one consistency group. It is empty for a volume
	// that is in no group.
	Group string `json:"group,omitempty"`
	// New is true for a group member that no container has used yet. Such a volume may have no
	// directory.
	New bool `json:"new,omitempty"`
}

func internalKind(name string) kind.Kind {
	return kind.Kind{
		Name: name, APIVersion: kind.Group, Internal: true, NoLabelIndex: true,
		Restore: kind.RestoreNever, Deletion: kind.DeleteRefused, Writer: kind.RoleNone, Awaits: kind.No, OnDrain: kind.DrainNothing, Without: kind.WithoutParts,
	}
}

// VolumeStateKind describes VolumeStates.
func VolumeStateKind() *kind.Kind {
	return kind.New(internalKind("VolumeState"), kind.Parts[VolumeState]{})
}

// VolumeAssignmentKind describes VolumeAssignments.
func VolumeAssignmentKind() *kind.Kind {
	k := internalKind("VolumeAssignment")
	k.Without = strings.Join(slices.DeleteFunc(strings.Fields(k.Without), func(part string) bool { return part == "Index" }), " ")
	return kind.New(k, kind.Parts[VolumeAssignment]{
		Index: func(a *VolumeAssignment) []string { return []string{kind.IndexNode + a.Name} },
	})
}
