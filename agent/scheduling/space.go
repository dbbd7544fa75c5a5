package scheduling

import (
	"fmt"
	"math"
	"strings"

	"github.com/skein-dev/skein/internal/bytesize"
)

// A space is what is known of a node's disk beside its size.
type space struct {
	promised int64 // bytes that the volumes there may grow to
	measured bool
	left     int64 // as it was measured, less what was promised since
}

// SetSpace says how many bytes of a node's disk are free beyond what the volumes there may
// still grow by. Until then it is reckoned from the size of the disk.
func (v *View) SetSpace(node string, left int64) {
	s := v.spaces[node]
	grown := !s.measured || left > s.left
	s.measured, s.left = true, left
	v.spaces[node] = s
	if grown && v.wantSpace() {
		v.gained++
	}
}

// wantSpace tells whether a claim waits for its volume.
func (v *View) wantSpace() bool {
	for _, c := range v.claims {
		if c.Node == "" && c.Size > 0 {
			return true
		}
	}
	return false
}

// promise adds a claim to what its node has promised, or takes it away.
func (v *View) promise(c Claim, by int64) {
	if c.Node == "" || c.Size == 0 {
		return
	}
	s := v.spaces[c.Node]
	s.promised += by * c.Size
	s.left -= by * c.Size
	v.spaces[c.Node] = s
}

// space is how many bytes new volumes on a node may ask for.
func (v *View) space(slot int32) int64 {
	n, left := &v.nodes[slot], int64(math.MaxInt64)
	s := v.spaces[n.Name]
	if n.Disk > 0 {
		left = n.Disk - s.promised
	}
	if s.measured {
		left = min(left, s.left)
	}
	return left - n.fresh
}

// filled is how full, 0 to 1, a node's disk would be with new volumes of a size.
func (v *View) filled(slot int32, size int64) float32 {
	disk := v.nodes[slot].Disk
	if disk <= 0 {
		return 0
	}
	return min(max(1-float32(float64(v.space(slot)-size)/float64(disk)), 0), 1)
}

// askLessOf is the command that has the claim of a Pod ask for less; empty if several of them have no volume
// yet.
func (v *View) askLessOf(s *Shape, bytes int64) string {
	var fresh []string
	for _, key := range s.Claims {
		if c := v.claims[key]; c.Node == "" && c.Size > 0 {
			fresh = append(fresh, key)
		}
	}
	if len(fresh) != 1 {
		return ""
	}
	namespace, name, _ := strings.Cut(fresh[0], "/")
	return fmt.Sprintf(": \"skein patch pvc %s -n %s -p 'spec: {resources: {requests: {storage: %s}}}'\"", name, namespace, bytesize.BinaryFloor(bytes))
}

// withFresh completes a shape by what its claims without a volume ask for.
func (v *View) withFresh(s *Shape) *Shape {
	var fresh int64
	for _, key := range s.Claims {
		if c := v.claims[key]; c.Node == "" {
			fresh += c.Size
		}
	}
	if fresh == s.fresh {
		return s
	}
	with := *s
	with.fresh = fresh
	return &with
}
