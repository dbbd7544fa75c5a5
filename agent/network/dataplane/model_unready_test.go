package dataplane

import (
	"testing"

	discoveryv1 "k8s.io/api/discovery/v1"
)

func TestBecameUnready(t *testing.T) {
	with := func(addr string, serving bool) *discoveryv1.EndpointSlice {
		return &discoveryv1.EndpointSlice{Endpoints: []discoveryv1.Endpoint{{Addresses: []string{addr}, Conditions: discoveryv1.EndpointConditions{Serving: &serving}}}}
	}
	for name, tt := range map[string]struct {
		old, cur *discoveryv1.EndpointSlice
		want     bool
	}{
		"stops serving":  {with("10.64.0.1", true), with("10.64.0.1", false), true},
		"starts serving": {with("10.64.0.1", false), with("10.64.0.1", true), false},
		"stays unready":  {with("10.64.0.1", false), with("10.64.0.1", false), false},
		"new endpoint":   {with("10.64.0.1", true), with("10.64.0.2", false), false},
	} {
		if got := becameUnready(tt.old, tt.cur); got != tt.want {
			t.Errorf("%s: becameUnready = %t, want %t", name, got, tt.want)
		}
	}
}
