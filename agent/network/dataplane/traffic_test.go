package dataplane

import (
	"maps"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

func TestTrafficSumsAllPorts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.put(web())
		w.expectEqual("ClusterIP endpoints", at(), w.endpointsOf(vip))
		w.table.AddTraffic(vip, 5, 2)
		w.table.AddTraffic(port, 7, 1)
		all, err := w.dp.Traffic(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if got := all[object.KeyOf(web())]; len(all) != 1 || got != (loadbalancer.Traffic{Total: 12, Open: 3}) {
			t.Errorf("got traffic %+v, want 12 started and 3 open connections", all)
		}
	})
}

// The leader must be able to distinguish an idle endpoint from a node that reports no counts.
func TestOpenByEndpointIncludesIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		w.put(web())
		w.expectEqual("ClusterIP endpoints", at(), w.endpointsOf(vip))
		w.table.SetOpen(map[netip.Addr]uint64{netip.MustParseAddr("10.64.0.2"): 3, netip.MustParseAddr("10.64.0.9"): 1})
		got, err := w.dp.OpenByEndpoint(t.Context(), []string{"10.64.0.2", "10.64.0.3"})
		if want := map[string]int64{"10.64.0.2": 3, "10.64.0.3": 0}; err != nil || !maps.Equal(got, want) {
			t.Errorf("OpenByEndpoint = %v, %v; want %v", got, err, want)
		}
		if got, err := w.dp.OpenByEndpoint(t.Context(), []string{"web"}); err == nil {
			t.Errorf("OpenByEndpoint of a hostname = %v, want an error", got)
		}
	})
}
