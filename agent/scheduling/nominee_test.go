package scheduling

import "testing"

// Two nominees of equal priority each wait for their own victims. Neither takes the capacity that
// is reserved for the other, even if its own victims have not exited yet.
func TestNomineesKeepTheirReservations(t *testing.T) {
	for name, keys := range map[string][2]string{"sorts first": {"a", "b"}, "sorts last": {"b", "a"}} {
		t.Run(name, func(t *testing.T) {
			v := view(newNode("n1"), newNode("n2"))
			v.PutPod(Pod{Key: "ending", Node: "n1", Terminating: true, Shape: &Shape{CPU: 4000}})
			v.PutPod(Pod{Key: "also ending", Node: "n2", Terminating: true, Shape: &Shape{CPU: 2000}})
			small := Pod{Key: keys[0], Shape: withPriority(5, Shape{CPU: 1000})}
			large := Pod{Key: keys[1], Shape: withPriority(5, Shape{CPU: 4000})}
			for node, p := range map[string]Pod{"n1": small, "n2": large} {
				p.Node = node
				v.Nominate(p)
			}
			for i, c := range Choose(v, []Pod{small, large}) {
				if c.Node != "" {
					t.Errorf("Pod %d was placed on %s, which is reserved for the other", i, c.Node)
				}
			}
			if plan := v.Preempt(small, allowAll); plan != nil {
				t.Errorf("Preempt = %+v, want no second preemption", plan)
			}
			v.RemovePod("ending")
			if got := Choose(v, []Pod{small, large})[0].Node; got != "n1" {
				t.Errorf("chose %q, want the nominated node n1", got)
			}
		})
	}
}
