package dataplane

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
)

func TestAPIServiceLeadsToLocalAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		svc := web()
		svc.Name = networking.APIServiceName
		svc.Labels = networking.APIServiceLabels()
		svc.Spec.Selector = nil
		w.put(svc)
		w.expectEqual("endpoints", "[192.0.2.1:30021]", w.endpointsOf(vip))
		svc.Labels = nil
		w.put(svc)
		w.expectEqual("endpoints of a user's Service with the same name", at(), w.endpointsOf(vip))
	})
}

func TestEgressToAnyAgentAllowsLocalAgent(t *testing.T) {
	m := newModel("n1", networking.Ranges{})
	m.nodes["n1"] = node{addr: netip.MustParseAddr("192.0.2.1"), port: 7373}
	m.nodes["n2"] = node{addr: netip.MustParseAddr("192.0.2.2"), port: 7373}
	for _, tt := range []struct {
		block string
		port  int32
		want  int
	}{
		{"192.0.2.2/32", 7373, 1},
		{"192.0.2.2/32", 5432, 0},
		{"198.51.100.0/24", 7373, 0},
		{"192.0.2.0/24", 7373, 0}, // the rule itself covers the local agent
	} {
		rule := &object.ResolvedRule{Blocks: []string{tt.block}, Ports: []object.ResolvedPort{{Protocol: "TCP", Port: tt.port}}}
		if got := m.apiRules(rule); len(got) != tt.want {
			t.Errorf("apiRules(%s port %d) = %v, want %d rules", tt.block, tt.port, got, tt.want)
		}
	}
}

func TestStoppingAgentHoldsAPIConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		svc := web()
		svc.Name = networking.APIServiceName
		svc.Labels = networking.APIServiceLabels()
		svc.Spec.Selector = nil
		w.put(svc)
		synctest.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := w.dp.HoldAPIOnStop(ctx); err != nil {
			t.Fatal(err)
		}
		if got := w.table.Config().Frontends[vip]; len(got.Endpoints) > 0 || !got.Silent {
			t.Errorf("got the frontend %+v, want it to drop connections", got)
		}
	})
}
