package scheduling

import (
	"net/netip"
	"testing"
)

func TestPortsConflictOnlyOnTheSameAddress(t *testing.T) {
	all := Port{Protocol: "TCP", Number: 80}
	one := Port{Protocol: "TCP", Number: 80, Addr: netip.MustParseAddr("127.0.0.1")}
	for _, tt := range []struct {
		a, b     Port
		conflict bool
	}{
		{all, all, true},
		{all, one, true},
		{one, all, true},
		{one, one, true},
		{one, Port{Protocol: "TCP", Number: 80, Addr: netip.MustParseAddr("127.0.0.2")}, false},
		{one, Port{Protocol: "UDP", Number: 80}, false},
		{one, Port{Protocol: "TCP", Number: 81}, false},
	} {
		v := NewView()
		v.PutNode(newNode("n1"))
		v.PutPod(Pod{Key: "a/1", Shape: &Shape{Ports: []Port{tt.a}}, Node: "n1"})
		if got := Choose(v, replicas("web", 1, Shape{Ports: []Port{tt.b}}))[0]; (got.Refused != nil) != tt.conflict {
			t.Errorf("%v beside %v: refused = %v, want a conflict: %t", tt.b, tt.a, got.Refused, tt.conflict)
		}
	}
}
