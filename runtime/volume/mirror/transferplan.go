package mirror

import (
	"errors"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// transferMargin is the free space that a transfer leaves to writes.
const transferMargin = 64 << 20

var (
	errDeclined   = errors.New("the node has recently dropped or deleted it")
	errSenderFull = errors.New("the disk of the node that has it is full")
)

// A transfer copies one snapshot between the primary and a mirror.
type transfer struct {
	Snapshot undo.Info `json:"snapshot"`

	// Base is the ID of a newer snapshot that both copies have. It is empty if they must first take one.
	Base string `json:"base"`

	toPrimary bool
	obstacle  error // why the transfer cannot start now
}

// followsVolume reports whether a snapshot belongs on every copy. The others describe only one.
func followsVolume(id string) bool {
	return countsTowardLimit(id) && !strings.HasPrefix(id, mirrorstate.ScrubPrefix)
}

// planTransfers returns a transfer for each snapshot that only one of two copies has, newest first.
func planTransfers(primary, mirror inventory) []transfer {
	transfers := missingOn(mirror, primary)
	for _, t := range missingOn(primary, mirror) {
		t.toPrimary = true
		transfers = append(transfers, t)
	}

	slices.SortStableFunc(transfers, func(a, b transfer) int { return b.Snapshot.Time.Compare(a.Snapshot.Time) })
	return transfers
}

// missingOn returns the transfers in one direction.
func missingOn(receiver, sender inventory) []transfer {
	var transfers []transfer
	for i, entry := range slices.Backward(sender.Snapshots) {
		if !followsVolume(entry.Info.ID) || receiver.has(entry.Info.ID) {
			continue
		}

		base, bytes := findBase(sender.Snapshots[i:], receiver)
		t := transfer{Snapshot: entry.Info, Base: base}
		switch {
		case receiver.Free < 2*bytes+transferMargin:
			t.obstacle = undo.ErrNoRoom
		case slices.Contains(receiver.Declined, entry.Info.ID):
			t.obstacle = errDeclined
		case !receiver.hasSpareSlot():
			t.obstacle = ErrTooManySnapshots
		case base == "" && sender.BaseRoom < minRoom:
			t.obstacle = errSenderFull
		}
		transfers = append(transfers, t)
	}
	return transfers
}

// findBase returns the nearest base for the first snapshot of a chain, or "". bytes is the most that
// the transfer sends.
func findBase(chain []inventoryEntry, receiver inventory) (base string, bytes int64) {
	for _, entry := range chain {
		suitable := followsVolume(entry.Info.ID) && entry.Info.Size >= chain[0].Info.Size
		if suitable && receiver.sharesCut(entry.Info) {
			return entry.Info.ID, bytes
		}
		bytes += entry.Bytes
	}
	return "", bytes
}

// hasSpareSlot reports whether a copy can receive a snapshot, and still take one for a revert.
func (inv inventory) hasSpareSlot() bool {
	count := 0
	for _, entry := range inv.Snapshots {
		if countsTowardLimit(entry.Info.ID) {
			count++
		}
	}
	return count+2 <= mirrorstate.MaxSnapshots
}
