package scheduling

import (
	"cmp"
	"net/netip"
	"testing"
)

func TestPodFollowsItsHostAddress(t *testing.T) {
	addr := netip.MustParseAddr("192.0.2.2")
	shape := &Shape{Address: addr, Ports: []Port{{Protocol: "TCP", Number: 80}}}
	for name, tt := range map[string]struct {
		change func(*View, *Node)
		want   string
	}{
		"busy node":       {func(v *View, _ *Node) { v.PutPod(Pod{Key: "other", Node: "n2", Shape: &Shape{CPU: 900}}) }, "n2"},
		"node is down":    {func(_ *View, n *Node) { n.Ready = false }, "n1"},
		"port stays used": {func(v *View, _ *Node) { v.PutPod(Pod{Key: "old", Node: "n2", Shape: shape}) }, "n1"},
		"predecessor":     {func(v *View, _ *Node) { v.PutPod(Pod{Key: "old", Node: "n2", Shape: shape, Terminating: true}) }, "pending"},
	} {
		t.Run(name, func(t *testing.T) {
			v := NewView()
			n := Node{Name: "n1", CPU: 1000, Memory: gi, Pods: 10, Ready: true}
			v.PutNode(n)
			n.Name = "n2"
			n.Addresses = []netip.Addr{addr}
			tt.change(v, &n)
			v.PutNode(n)
			if got := cmp.Or(Choose(v, []Pod{{Key: "a", Shape: shape}})[0].Node, "pending"); got != tt.want {
				t.Errorf("Choose() = %v, want %s", got, tt.want)
			}
		})
	}
}

// The Pod that is pinned to the address must get the port, whichever node the other Pod prefers.
func TestSecondReplicaLeavesHostAddressToFirst(t *testing.T) {
	addr := netip.MustParseAddr("192.0.2.2")
	ports := []Port{{Protocol: "TCP", Number: 80, Addr: addr}}
	for _, busy := range []string{"n1", "n2"} {
		for _, cpu := range []int64{50, 100, 200} {
			v := NewView()
			v.PutNode(Node{Name: "n1", CPU: 1000, Memory: gi, Pods: 10, Ready: true})
			v.PutNode(Node{Name: "n2", CPU: 1000, Memory: gi, Pods: 10, Ready: true, Addresses: []netip.Addr{addr}})
			v.PutPod(Pod{Key: "other", Node: busy, Shape: &Shape{CPU: 700}})
			got := Choose(v, []Pod{
				{Key: "a", Shape: &Shape{CPU: 100, Address: addr, Ports: ports}},
				{Key: "b", Shape: &Shape{CPU: cpu, Address: addr, Ports: ports}},
			})
			if got[0].Node != "n2" || got[1].Node != "n1" {
				t.Errorf("%s is busy and b requests %dm: got nodes %q and %q, want n2 and n1", busy, cpu, got[0].Node, got[1].Node)
			}
		}
	}
}
