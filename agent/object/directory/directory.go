// Package directory describes the snapshots of a namespace's host paths and directory volumes. See
// agent/leader/directories/DESIGN.md.
package directory

import (
	"path"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/storage"
)

const (
	// Kind is the name of the kind of States.
	Kind = "DirectoryState"
	// Name is the name of the only State in a namespace.
	Name = "directories"
	// IndexRevert selects the States with a Revert in progress.
	IndexRevert = "revert"
	// Format is the stored format from which directories have snapshots.
	Format = 17
)

// A State is the leader's record of the directories of a namespace.
type State struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"`

	// Unsaved lists the directories of the project that would get no snapshot at present.
	Unsaved   []Member   `json:"unsaved,omitempty"`
	Snapshots []Snapshot `json:"snapshots,omitempty"` // oldest first

	Revert     *Revert `json:"revert,omitempty"` // in progress
	LastRevert *Revert `json:"lastRevert,omitempty"`
}

// StateKind describes States.
func StateKind() *kind.Kind {
	without := slices.DeleteFunc(strings.Fields(kind.WithoutParts), func(part string) bool { return part == "Index" })
	return kind.New(kind.Kind{
		Name: Kind, APIVersion: kind.Group, Plural: "directorystates", Namespaced: true, Internal: true, NoLabelIndex: true, Since: Format,
		Restore: kind.RestoreNever, Deletion: kind.DeleteRefused, Writer: kind.RoleNone, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: strings.Join(without, " "),
	}, kind.Parts[State]{Index: indexOf})
}

func indexOf(s *State) []string {
	if s.Revert == nil {
		return nil
	}
	return []string{IndexRevert}
}

// A Snapshot has directories at one instant. It is ready or deleted, and its Volumes are unused.
type Snapshot struct {
	storage.Snapshot
	Members []Member `json:"members,omitempty"`
}

// A Member is a host path on one node, or a directory volume.
type Member struct {
	Name   string `json:"name"`  // the absolute path as it is mounted, or the name of the claim
	Label  string `json:"label"` // as the user would write Name, such as ./data
	Node   string `json:"node,omitempty"`
	Volume string `json:"volume,omitempty"` // the name of the claim's PersistentVolume

	// Problem is why the directory has no snapshot, or has lost it.
	Problem string `json:"problem,omitempty"`
	// Quiet means that Problem needs no report, because the directory has no data or the user has excluded it.
	Quiet bool `json:"quiet,omitempty"`
	// Lost is when the snapshot was found to have lost the directory.
	Lost time.Time `json:"lost,omitzero"`
	// Shared means that another namespace wrote to it. Its snapshot can only be read.
	Shared bool  `json:"shared,omitempty"`
	Bytes  int64 `json:"bytes,omitempty"` // that the snapshot has added to the node's store
}

// IsHostPath reports whether the name of a Member is that of a host path.
func IsHostPath(name string) bool { return path.IsAbs(name) }

// Saved returns the members that the snapshot has. s may be nil.
func (s *Snapshot) Saved() []Member {
	if s == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.Members), func(m Member) bool { return m.Problem != "" })
}

// Named returns the members with a name, which may be on several nodes. s may be nil.
func (s *Snapshot) Named(name string) []Member {
	if s == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.Members), func(m Member) bool { return m.Name != name })
}

// Snapshot returns the ready snapshot with an ID, or nil. The result points into s.
func (s *State) Snapshot(id string) *Snapshot {
	return s.find(func(snapshot Snapshot) bool { return snapshot.ID == id })
}

// SnapshotNamed returns the ready snapshot with a name, or nil. The result points into s.
func (s *State) SnapshotNamed(name string) *Snapshot {
	return s.find(func(snapshot Snapshot) bool { return snapshot.Name == name })
}

func (s *State) find(match func(Snapshot) bool) *Snapshot {
	for i, snapshot := range s.Snapshots {
		if snapshot.Phase == storage.SnapshotReady && match(snapshot) {
			return &s.Snapshots[i]
		}
	}
	return nil
}

// Ready returns the snapshots that are not deleted, oldest first.
func (s *State) Ready() []Snapshot {
	return slices.DeleteFunc(slices.Clone(s.Snapshots), func(snapshot Snapshot) bool { return snapshot.Phase != storage.SnapshotReady })
}

// A RevertPhase is the stage of a Revert.
type RevertPhase string

// The phases of a Revert. It can fail only before RevertWriting, and has then changed no file.
const (
	RevertSaving  RevertPhase = "saving"  // the Pods stop, and the present state is saved
	RevertWaiting RevertPhase = "waiting" // the undo reverts its mirrored volumes
	RevertWriting RevertPhase = "writing"
)

// A Revert returns directories to a snapshot. Any leader can continue it.
type Revert struct {
	Request     string   `json:"request"`
	Snapshot    string   `json:"snapshot"`    // ID
	Directories []string `json:"directories"` // names of members
	Discard     bool     `json:"discard,omitempty"`
	// Undo is the ID of the undo that the revert belongs to, or empty.
	Undo string `json:"undo,omitempty"`
	// Generation is how often the cluster had been recovered from an older Raft log.
	Generation uint64 `json:"generation,omitempty"`

	Phase RevertPhase `json:"phase"`
	Since time.Time   `json:"since"`
	// Problem is why the revert makes no progress. In State.LastRevert, it is why the revert failed.
	Problem string    `json:"problem,omitempty"`
	Ended   time.Time `json:"ended,omitzero"`
	// Replaced is the stuck revert that continues if this one fails.
	Replaced *Revert `json:"replaced,omitempty"`
}

// SetAside returns the ID of the snapshot with the state before the revert, or "" if that is discarded.
func (r *Revert) SetAside() string {
	if r.Discard {
		return ""
	}
	return "before-" + r.Request
}

// Needs reports whether a snapshot must be kept for the revert. r may be nil.
func (r *Revert) Needs(id string) bool {
	return r != nil && (r.Snapshot == id || r.SetAside() == id || r.Replaced.Needs(id))
}
