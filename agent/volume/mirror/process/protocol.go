// Package process is the mirror process, which runs all copies of mirrored volumes on a node. It
// exists only while there are any or a retired one is read, and outlives the agent.
//
// The agent controls it over a Unix socket, with one JSON value per message. The two may be from
// different releases, so fields are only ever added.
package process

import (
	"maps"
	"path/filepath"
	"reflect"
	"strconv"
	"time"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/changes"
)

// Command is the argument of skeind that runs [Main].
const Command = "mirror"

// Files in the process's directory, which is in memory.
const (
	ControlSocket = "control.sock"
	// HandOffSocket receives one datagram for each connection from another node: its descriptor,
	// and the bytes that were read from it.
	HandOffSocket = "handoff.sock"
	LockFile      = "lock"
)

// MountPath returns where a volume is mounted during an epoch.
func MountPath(dir, volume string, epoch uint64) string {
	return filepath.Join(dir, volume+"@"+strconv.FormatUint(epoch, 10))
}

// DevicePath returns where a volume's block device is exported during an epoch.
func DevicePath(dir, volume string, epoch uint64) string {
	return MountPath(dir, volume, epoch) + ".dev"
}

// Heartbeat is the longest time between two Events.
const Heartbeat = 2 * time.Second

// A Request is a message from the agent. One of the pointers is set. The process answers each
// request that has an ID.
type Request struct {
	ID       uint64    `json:"id,omitempty"`
	Desired  *Desired  `json:"desired,omitempty"`
	Device   *DeviceOp `json:"device,omitempty"`
	Fence    *Fence    `json:"fence,omitempty"`
	Decision *Decision `json:"decision,omitempty"`

	// These requests may take long, so later ones can be answered first.
	Cut            *Cut         `json:"cut,omitempty"`
	JointCut       *JointCut    `json:"jointCut,omitempty"`
	Revert         *Revert      `json:"revert,omitempty"`
	Verify         *Revert      `json:"verify,omitempty"` // see mirror.Device.VerifySnapshot
	DeleteSnapshot *SnapshotRef `json:"deleteSnapshot,omitempty"`
	Trimmable      *DeviceRef   `json:"trimmable,omitempty"` // see mirror.Device.Trimmable
	Limit          *Limit       `json:"limit,omitempty"`
	Read           *Read        `json:"read,omitempty"`
	Hold           *Hold        `json:"hold,omitempty"`
	Clone          *Clone       `json:"clone,omitempty"`
	Compare        *Comparison  `json:"compare,omitempty"`
}

// Desired is the whole configuration. If it has no volumes, the process exits after its reads.
type Desired struct {
	Node     string                        `json:"node"`
	Identity identity.Delegation           `json:"identity"`
	Peers    map[string]Peer               `json:"peers"`             // by node
	Volumes  map[string]mirrorstate.Record `json:"volumes"`           // by ID
	Options  map[string]Options            `json:"options,omitempty"` // by volume ID

	// Reading keeps a process without volumes running while the agent is connected, for a Read.
	Reading bool `json:"reading,omitempty"`
	// Updates allows the process to send a StatusUpdate instead of the status of all copies, on this
	// connection.
	Updates bool `json:"updates,omitempty"`
}

// Options are the settings of a copy that are not part of its record. storage.NodeMirror describes
// them.
type Options struct {
	Room mirrorstate.RoomPolicy `json:"room,omitzero"`

	KeepOverwritten bool `json:"keepOverwritten,omitempty"`
	SafeResync      bool `json:"safeResync,omitempty"`
	Unreserved      bool `json:"unreserved,omitempty"`
}

// A Peer is another node that has a copy of one of the volumes.
type Peer struct {
	Address string `json:"address"`
	Key     string `json:"key"` // see identity.Fingerprint
}

// A DeviceOp acts on a volume's device. It fails if the epoch has ended.
type DeviceOp struct {
	Volume string `json:"volume"`
	Epoch  uint64 `json:"epoch"`
	Op     string `json:"op"`
}

// The operations on a device.
const (
	OpExport    = "export"    // export the device at DevicePath
	OpFormatted = "formatted" // see mirror.Device.SetFormatted
	OpIdle      = "idle"      // see mirror.Device.Idle
	OpEnd       = "end"       // end the epoch
)

// A DeviceRef identifies a volume's device during one epoch.
type DeviceRef struct {
	Volume string `json:"volume"`
	Epoch  uint64 `json:"epoch"`
}

// A Cut takes a snapshot of several devices at one instant. If it is repeated, it only returns the
// first result.
type Cut struct {
	ID      string      `json:"id"`
	Devices []DeviceRef `json:"devices"` // sorted by volume
}

// A Revert calls mirror.Device.Revert. If an attempt is repeated in the same epoch, it only returns
// the first result, because Pods may have written to the volume since.
type Revert struct {
	Device   DeviceRef `json:"device"`
	Attempt  string    `json:"attempt"`
	Target   string    `json:"target"`
	Fallback string    `json:"fallback"`
}

// A SnapshotRef identifies a snapshot of one of the node's copies.
type SnapshotRef struct {
	Volume string `json:"volume"`
	ID     string `json:"id"`
}

// A Fence subjects a Pod to the leases of its volumes in the epochs of its mounts. When one of those
// epochs ends, the Pod's processes are killed.
type Fence struct {
	Pod    string            `json:"pod"`    // UID
	Groups []string          `json:"groups"` // as in shim.Lease
	Epochs map[string]uint64 `json:"epochs"` // by volume ID
}

// A Decision answers a Proposal.
type Decision struct {
	ID     uint64             `json:"id"`
	Record mirrorstate.Record `json:"record"`
	Error  string             `json:"error,omitempty"`
}

// An Event is a message from the process. It has the answer to a request, a proposal, the status of
// all copies, or its changes.
type Event struct {
	ID    uint64 `json:"id,omitempty"`
	Error string `json:"error,omitempty"`
	// Final is true if a new epoch would not help against the Error.
	Final    bool                          `json:"final,omitempty"`
	Ranges   []mirror.Range                `json:"ranges,omitempty"` // answers Trimmable
	Held     *Held                         `json:"held,omitempty"`
	Changes  *changes.Set                  `json:"changes,omitempty"` // answers Compare
	Proposal *Proposal                     `json:"proposal,omitempty"`
	Copies   map[string]mirrorstate.Status `json:"copies,omitzero"` // by volume ID
	Update   *StatusUpdate                 `json:"update,omitempty"`
	// Verified answers the start of a Read. An agent of 0.7.0 requires it.
	Verified bool `json:"verified,omitempty"`
	// Damaged has the offsets of the blocks that a Read or a Clone has returned although they do not match
	// their checksums. It answers a Clone, and each request of a Read except the start.
	Damaged []int64 `json:"damaged,omitempty"`
	// Version accompanies Copies.
	Version string `json:"version,omitempty"`
	// CanPause accompanies Copies. An agent of 0.7.0 requires it.
	CanPause bool `json:"canPause,omitempty"`
}

// A StatusUpdate has the changes since the previous Event with Copies or an Update. It may be empty.
type StatusUpdate struct {
	Changed map[string]mirrorstate.Status `json:"changed,omitempty"` // by volume ID; includes new copies
	Removed []string                      `json:"removed,omitempty"`
}

// newStatusUpdate returns the update that turns one status of all copies into another.
func newStatusUpdate(from, to map[string]mirrorstate.Status) *StatusUpdate {
	update := &StatusUpdate{Changed: map[string]mirrorstate.Status{}}
	for id, status := range to {
		if old, exists := from[id]; !exists || !reflect.DeepEqual(old, status) {
			update.Changed[id] = status
		}
	}
	for id := range from {
		if _, exists := to[id]; !exists {
			update.Removed = append(update.Removed, id)
		}
	}
	return update
}

// Apply returns the status of all copies after the update. It does not modify copies.
func (u *StatusUpdate) Apply(copies map[string]mirrorstate.Status) map[string]mirrorstate.Status {
	if len(u.Changed) == 0 && len(u.Removed) == 0 {
		return copies
	}

	updated := make(map[string]mirrorstate.Status, len(copies))
	maps.Copy(updated, copies)
	maps.Copy(updated, u.Changed)
	for _, id := range u.Removed {
		delete(updated, id)
	}
	return updated
}

// A Proposal asks the agent to send a change to the leader.
type Proposal struct {
	ID     uint64               `json:"id"`
	Volume string               `json:"volume"`
	Change mirrorstate.Proposal `json:"change"`
}
