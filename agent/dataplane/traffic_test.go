package dataplane

import (
	"maps"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

func TestWhatComesToAServiceCountsByAllItsPorts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.put(web())
		w.eventually("behind its address", at(), w.behind(vip))
		w.table.Come(vip, 5, 2)
		w.table.Come(port, 7, 1)
		all, err := w.traffic.Traffic(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if got := all[object.KeyOf(web())]; len(all) != 1 || got != (loadbalancer.Traffic{Begun: 12, Open: 3}) {
			t.Errorf("it tells of %+v", all)
		}
	})
}

// The leader tells an endpoint without connections from a node that does not count.
func TestAnIdleEndpointIsCountedToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.put(web())
		w.eventually("behind its address", at(), w.behind(vip))
		w.table.Hold(map[netip.Addr]uint64{netip.MustParseAddr("10.64.0.2"): 3, netip.MustParseAddr("10.64.0.9"): 1})
		got, err := w.traffic.OpenByEndpoint(t.Context(), []string{"10.64.0.2", "10.64.0.3"})
		if want := map[string]int64{"10.64.0.2": 3, "10.64.0.3": 0}; err != nil || !maps.Equal(got, want) {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
		if got, err := w.traffic.OpenByEndpoint(t.Context(), []string{"web"}); err == nil {
			t.Errorf("a name is counted: %v", got)
		}
	})
}
