package scheduling

import (
	"fmt"
	"strings"

	"github.com/skein-dev/skein/agent/scheduling/ledger"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// noteRoom lets the Pods whose claims wait for disk space be tried again.
func (v *View) noteRoom() {
	if v.hasPendingClaim() {
		v.generation++
	}
}

// hasPendingClaim reports whether any claim is waiting for its volume.
func (v *View) hasPendingClaim() bool {
	for _, c := range v.claims {
		if c.Node == "" && c.Size > 0 {
			return true
		}
	}
	return false
}

// balance returns a node's balance in the ledger, less the new volumes of the current pass.
func (v *View) balance(slot int32) ledger.Balance {
	n := &v.nodes[slot]
	b := v.Disks.Balance(n.Name, n.Disk)
	b.Free -= n.newVolumeBytes
	b.ForDirectories -= n.newVolumeBytes
	return b
}

// localSpace returns the largest total size with which a shape's new volumes would fit on a node,
// apart from their mirrors.
func (v *View) localSpace(slot int32, s *Shape) int64 {
	b := v.balance(slot)
	if s.newImageBytes == 0 {
		return b.ForDirectories
	}
	return min(b.ForDirectories, b.Free+s.newVolumeBytes-s.newImageBytes)
}

// space is like localSpace, but the mirrors must also fit on another node. That node may be down or
// cordoned: the volumes then start with one copy.
func (v *View) space(slot int32, s *Shape) int64 {
	local := v.localSpace(slot, s)
	if s.newMirrorBytes == 0 {
		return local
	}

	var best int64
	for other := range int32(len(v.nodes)) {
		if best >= local {
			break
		}
		if other != slot && v.nodes[other].known {
			best = max(best, v.balance(other).Free+s.newVolumeBytes-s.newMirrorBytes)
		}
	}
	return min(local, best)
}

// filled returns a node's disk utilization, from 0 to 1, after adding a shape's new volumes.
func (v *View) filled(slot int32, s *Shape) float32 {
	disk := v.nodes[slot].Disk
	if disk <= 0 {
		return 0
	}
	return min(max(1-float32(float64(v.localSpace(slot, s)-s.newVolumeBytes)/float64(disk)), 0), 1)
}

// A mirrorHold is the space that a pass has set aside for the mirror of a new volume.
type mirrorHold struct {
	slot  int32
	bytes int64
}

// holdMirror sets space aside on the emptiest node other than owner, so that later Pods do not take
// the room that a mirror is about to need. The leader chooses the actual node afterwards.
func (c *chooser) holdMirror(owner string, bytes int64) {
	best := mirrorHold{slot: -1, bytes: bytes}
	var bestFree int64
	for slot := range int32(len(c.view.nodes)) {
		n := &c.view.nodes[slot]
		if !n.known || n.Name == owner || !n.Ready || n.Cordoned || n.NoMirrors {
			continue
		}

		free := c.view.balance(slot).Free
		winsTie := best.slot >= 0 && free == bestFree && n.Name < c.view.nodes[best.slot].Name
		if free >= bytes && (free > bestFree || winsTie) {
			best.slot = slot
			bestFree = free
		}
	}
	if best.slot < 0 {
		return
	}

	c.view.nodes[best.slot].newVolumeBytes += bytes
	c.mirrors = append(c.mirrors, best)
	c.rooms[best.slot] = 0
}

// holdUnplacedMirrors calls holdMirror for the volumes that earlier passes have created.
func (c *chooser) holdUnplacedMirrors() {
	unplaced := c.view.Disks.UnplacedMirrors()
	if len(unplaced) == 0 || !c.view.canMirror() {
		return
	}
	for _, share := range unplaced {
		c.holdMirror(share.Node, share.Bytes)
	}
}

func (c *chooser) releaseMirrors() {
	for _, hold := range c.mirrors {
		c.view.nodes[hold.slot].newVolumeBytes -= hold.bytes
	}
	c.mirrors = nil
}

// canMirror reports whether the cluster has enough nodes for volumes to get mirrors.
func (v *View) canMirror() bool {
	nodes, _ := v.Len()
	return nodes >= mirrorstate.MinNodes
}

// shrinkClaimHint returns a command that reduces the request of a Pod's new claim. It returns ""
// unless exactly one claim with a size has no volume yet.
func (v *View) shrinkClaimHint(s *Shape, bytes int64) string {
	var pending []string
	for _, key := range s.Claims {
		if c := v.claims[key]; c.Node == "" && c.Size > 0 && !c.Unsized {
			pending = append(pending, key)
		}
	}
	if len(pending) != 1 {
		return ""
	}
	namespace, name, _ := strings.Cut(pending[0], "/")
	return fmt.Sprintf(": \"skein patch pvc %s -n %s -p 'spec: {resources: {requests: {storage: %s}}}'\"", name, namespace, bytesize.BinaryFloor(bytes))
}

// withNewVolumes returns s with the total sizes of its claims that have no volume yet.
func (v *View) withNewVolumes(s *Shape) *Shape {
	var total, images, mirrors, optional int64
	var prefersRoom, prefersMirrors bool
	for _, key := range s.Claims {
		c := v.claims[key]
		if c.Node != "" {
			continue
		}

		total += c.Size
		prefersRoom = prefersRoom || c.Unsized
		prefersMirrors = prefersMirrors || c.Image || c.ThinSize > 0
		if c.ThinSize > 0 {
			optional += max(0, c.Size-c.ThinSize)
		}
		if c.Image {
			images += c.Size
		}
		if c.Mirror && v.canMirror() {
			mirrors += c.Size
		}
	}
	if optional > 0 && !v.anyNodeHasRoom(total) {
		total -= optional
	}

	sameBytes := total == s.newVolumeBytes && images == s.newImageBytes && mirrors == s.newMirrorBytes
	if sameBytes && prefersRoom == s.prefersRoom && prefersMirrors == s.prefersMirrors {
		return s
	}

	out := *s
	out.newVolumeBytes = total
	out.newImageBytes = images
	out.newMirrorBytes = mirrors
	out.prefersRoom = prefersRoom
	out.prefersMirrors = prefersMirrors
	return &out
}

// anyNodeHasRoom reports whether a node that accepts Pods has room for directories of a total size.
func (v *View) anyNodeHasRoom(bytes int64) bool {
	for slot := range int32(len(v.nodes)) {
		n := &v.nodes[slot]
		if n.known && n.Ready && !n.Cordoned && v.balance(slot).ForDirectories >= bytes {
			return true
		}
	}
	return false
}

// ChooseVolumes chooses a node with room for each of the claims, which get their volumes without
// waiting for a Pod. The view is unchanged when ChooseVolumes returns.
func ChooseVolumes(v *View, claims []string) []Choice {
	pods := make([]Pod, len(claims))
	for i, key := range claims {
		pods[i] = Pod{Key: "volume of " + key, Shape: &Shape{Claims: []string{key}}}
		if c, ok := v.claims[key]; ok {
			v.claims[key] = Claim{Size: c.Size, Unsized: c.Unsized, Image: c.Image, Mirror: c.Mirror, ThinSize: c.ThinSize} // only Pods must wait for the volume
			defer func() { v.claims[key] = c }()
		}
	}
	return Choose(v, pods)
}
