package ingress_test

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/network/gateway"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
)

func TestDefaultClassIsRecreated(t *testing.T) {
	runGateways(t, func(w *leadertest.World) {
		w.StopLeader()
		w.Configure(func(cfg *leader.Config) { cfg.CA = []byte("certificate") })
		w.StartLeader()
		key := state.Key{Kind: builtin.GatewayClasses, Name: gateway.DefaultClass}
		for range 2 {
			w.Sleep(time.Second)
			wantConditions(w, key, "Accepted")
			w.Delete(key)
		}
	})
}

func TestDeletedClassReleasesGateway(t *testing.T) {
	runGateways(t, func(w *leadertest.World) {
		class := putCustom(w, builtin.GatewayClasses, "/mine", "controllerName: "+ingress.Controller)
		edge := putCustom(w, builtin.Gateways, "infra/edge", "gatewayClassName: mine, listeners: ["+httpListener+"]")
		shop := putCustom(w, builtin.HTTPRoutes, "shop/shop", onEdge+", "+toWeb)
		w.Delete(class)
		wantSites(w, map[string]string{})
		wantConditions(w, edge, "Pending", "Pending")
		wantConditions(w, shop)
		putCustom(w, builtin.GatewayClasses, "/mine", "controllerName: "+ingress.Controller)
		wantConditions(w, edge, "Accepted", "Programmed", "Accepted", "ResolvedRefs", "Programmed")
	})
}
