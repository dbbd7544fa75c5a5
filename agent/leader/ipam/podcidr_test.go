package ipam

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object/networking"
)

func TestFullRangeGivesEveryNodeABlock(t *testing.T) {
	t.Parallel()
	ranges, err := networking.NewRanges(netip.MustParsePrefix("172.24.16.0/20"), netip.Prefix{})
	if err != nil {
		t.Fatal(err)
	}
	var nodes []*corev1.Node
	for range 5 {
		nodes = append(nodes, &corev1.Node{Status: corev1.NodeStatus{Capacity: corev1.ResourceList{corev1.ResourcePods: resource.MustParse("1000")}}})
	}
	var counts []int
	for _, n := range assign(nodes, ranges) {
		counts = append(counts, len(n.Spec.PodCIDRs))
	}
	if diff := cmp.Diff([]int{5, 5, 3, 1, 1}, counts); diff != "" {
		t.Errorf("blocks per node (-want +got):\n%s", diff)
	}
	if first, last := nodes[0].Spec.PodCIDR, nodes[4].Spec.PodCIDR; first != "172.24.16.0/24" || last != "172.24.30.0/24" {
		t.Errorf("the blocks run from %s to %s, want 172.24.16.0/24 to 172.24.30.0/24", first, last)
	}
	if changed := assign(append(nodes, &corev1.Node{}), ranges); len(changed) > 0 {
		t.Errorf("a full range yielded %v", changed[0].Spec.PodCIDRs)
	}
}
