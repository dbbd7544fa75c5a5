package dataplane

import (
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/network"
)

func TestBrokenLinkTriggersPodRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		synctest.Wait()
		for uid, addr := range map[string]string{"a": "10.64.0.1", "b": "10.64.0.2"} {
			if err := w.dp.Admit(t.Context(), pod(uid, nil), netip.MustParseAddr(addr)); err != nil {
				t.Fatal(err)
			}
		}
		for _, tt := range []struct {
			broken loadbalancer.Pod
			want   []string
		}{
			{loadbalancer.Pod{Link: network.LinkName("a")}, []string{"a"}},
			{loadbalancer.Pod{Addr: netip.MustParseAddr("10.64.0.2")}, []string{"b"}},
			{loadbalancer.Pod{Link: network.LinkName("unknown")}, nil},
		} {
			w.repaired = nil
			w.brokenLinks <- tt.broken
			synctest.Wait()
			if !slices.Equal(w.repaired, tt.want) {
				t.Errorf("broken link %v: got repairs for %v, want %v", tt.broken, w.repaired, tt.want)
			}
		}
	})
}
