package gossip

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.stopAll()
		time.Sleep(5 * time.Second)
		for _, name := range []string{"n2", "n3"} {
			if got := c.nodes[0].RoundTrip(name); got != time.Millisecond {
				t.Errorf("round trip to %s: got %s, want 1ms", name, got)
			}
		}
		if got := c.nodes[0].RoundTrip("nobody"); got != 0 {
			t.Errorf("round trip to an unknown node: got %s, want 0", got)
		}
	})
}
