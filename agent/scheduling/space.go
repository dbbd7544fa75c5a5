package scheduling

import (
	"fmt"
	"math"
	"strings"

	"github.com/skein-dev/skein/internal/bytesize"
)

// space tracks the use of a node's disk by volumes.
type space struct {
	committed int64 // total size of the node's volumes, in bytes
	measured  bool
	left      int64 // measured free bytes, minus the bytes committed since the measurement
	reported  bool
	free      int64 // free bytes, as the node last reported them
}

// SetSpace sets how many bytes of a node's disk are free, excluding the space that its existing
// volumes may still grow into. Until SetSpace is called, the value is estimated; see SetFree.
func (v *View) SetSpace(node string, left int64) {
	s := v.spaces[node]
	grown := !s.measured || left > s.left
	s.measured = true
	s.left = left
	v.spaces[node] = s
	if grown && v.hasPendingClaim() {
		v.generation++
	}
}

// SetFree sets how many bytes of a node's disk are free. It applies until SetSpace is called, which
// happens only after the node has a volume. Until then, all of the node's volumes count as empty.
func (v *View) SetFree(node string, free int64) {
	s := v.spaces[node]
	grown := s.reported && !s.measured && free > s.free
	s.reported = true
	s.free = free
	v.spaces[node] = s
	if grown && v.hasPendingClaim() {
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

// commitSpace adds a claim's size to its node's committed space, or subtracts it if sign is -1.
func (v *View) commitSpace(c Claim, sign int64) {
	if c.Node == "" || c.Size == 0 {
		return
	}
	s := v.spaces[c.Node]
	s.committed += sign * c.Size
	s.left -= sign * c.Size
	v.spaces[c.Node] = s
}

// space returns how many bytes are available for new volumes on a node.
func (v *View) space(slot int32) int64 {
	n := &v.nodes[slot]
	left := int64(math.MaxInt64)
	s := v.spaces[n.Name]
	if n.Disk > 0 {
		left = n.Disk - s.committed
	}
	if s.measured {
		left = min(left, s.left)
	} else if s.reported {
		left = min(left, s.free-s.committed)
	}
	return left - n.newVolumeBytes
}

// filled returns a node's disk utilization, from 0 to 1, after adding volumes of the given size.
func (v *View) filled(slot int32, size int64) float32 {
	disk := v.nodes[slot].Disk
	if disk <= 0 {
		return 0
	}
	return min(max(1-float32(float64(v.space(slot)-size)/float64(disk)), 0), 1)
}

// shrinkClaimHint returns a command that reduces the request of a Pod's new claim. It returns ""
// unless exactly one claim has no volume yet.
func (v *View) shrinkClaimHint(s *Shape, bytes int64) string {
	var pending []string
	for _, key := range s.Claims {
		if c := v.claims[key]; c.Node == "" && c.Size > 0 {
			pending = append(pending, key)
		}
	}
	if len(pending) != 1 {
		return ""
	}
	namespace, name, _ := strings.Cut(pending[0], "/")
	return fmt.Sprintf(": \"skein patch pvc %s -n %s -p 'spec: {resources: {requests: {storage: %s}}}'\"", name, namespace, bytesize.BinaryFloor(bytes))
}

// withNewVolumes returns s with the total size of its claims that have no volume yet.
func (v *View) withNewVolumes(s *Shape) *Shape {
	var total int64
	for _, key := range s.Claims {
		if c := v.claims[key]; c.Node == "" {
			total += c.Size
		}
	}
	if total == s.newVolumeBytes {
		return s
	}
	out := *s
	out.newVolumeBytes = total
	return &out
}

// ChooseVolumes chooses a node with room for each of the claims, which get their volumes without
// waiting for a Pod. The view is unchanged when ChooseVolumes returns.
func ChooseVolumes(v *View, claims []string) []Choice {
	pods := make([]Pod, len(claims))
	for i, key := range claims {
		pods[i] = Pod{Key: "volume of " + key, Shape: &Shape{Claims: []string{key}}}
		if c, ok := v.claims[key]; ok {
			v.claims[key] = Claim{Size: c.Size} // only Pods must wait for the volume
			defer func() { v.claims[key] = c }()
		}
	}
	return Choose(v, pods)
}
