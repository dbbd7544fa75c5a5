package scheduling

import "testing"

// Of two that are as important each waits where others end for it: neither takes the other's room,
// though its own is not free yet.
func TestNomineesLeaveEachOtherTheirRoom(t *testing.T) {
	for name, keys := range map[string][2]string{"the first by name": {"a", "b"}, "the last": {"b", "a"}} {
		t.Run(name, func(t *testing.T) {
			v := view(machine("n1"), machine("n2"))
			v.PutPod(Pod{Key: "ending", Node: "n1", Leaving: true, Shape: &Shape{CPU: 4000}})
			v.PutPod(Pod{Key: "also ending", Node: "n2", Leaving: true, Shape: &Shape{CPU: 2000}})
			small, large := Pod{Key: keys[0], Shape: important(5, Shape{CPU: 1000})}, Pod{Key: keys[1], Shape: important(5, Shape{CPU: 4000})}
			for node, p := range map[string]Pod{"n1": small, "n2": large} {
				p.Node = node
				v.Nominate(p)
			}
			for i, c := range Choose(v, []Pod{small, large}) {
				if c.Node != "" {
					t.Errorf("Pod %d goes to %s, where room is kept for the other", i, c.Node)
				}
			}
			if plan := v.Preempt(small, anybody); plan != nil {
				t.Errorf("room is to be made twice: %+v", plan)
			}
			v.RemovePod("ending")
			if got := Choose(v, []Pod{small, large})[0].Node; got != "n1" {
				t.Errorf("it goes to %q, want n1, where room was kept for it", got)
			}
		})
	}
}
