package client

import "testing"

func TestViaNode(t *testing.T) {
	for name, tt := range map[string]struct {
		state     nodeState // of b:1
		only      []string
		addresses []string
		want      []string // the nodes that receive the token
	}{
		"reachable":           {addresses: []string{"b:1"}, want: []string{"b:1", "b:1"}},
		"second address":      {addresses: []string{"unknown:1", "b:1"}, want: []string{"b:1", "b:1"}},
		"refuses connections": {state: stopped, addresses: []string{"b:1"}, want: []string{"a:1"}},
		"no route":            {state: poweredOff, addresses: []string{"b:1"}, want: []string{"a:1"}},
		"another cluster":     {state: foreign, addresses: []string{"b:1"}, want: []string{"a:1"}},
		"servers are given":   {only: []string{"https://a:1"}, addresses: []string{"b:1"}, want: []string{"a:1"}},
		"no address":          {want: []string{"a:1"}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newFakeNodes(t)
			n.states["b:1"] = tt.state
			c, err := Dial(Target{ClientContext: n.context, Only: tt.only, Dial: n.dial}, "")
			if err != nil {
				t.Fatal(err)
			}

			if err := n.get(c.ViaNode(t.Context(), tt.addresses)); err != nil {
				t.Fatal(err)
			}
			n.expectRequests(tt.want...)
		})
	}
}
