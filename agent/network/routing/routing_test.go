package routing

import (
	"context"
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/router/process"
)

func TestNothingRunsWithoutSites(t *testing.T) {
	withFixture(t, func(w *fixture) {
		active := func() []any {
			_, err := os.Stat(w.file)
			return []any{w.process.Status().PID != 0, w.handle != nil, err == nil, w.condition()}
		}
		w.put(newIssued("", "skein-system/default"))
		w.expect("process, stream, file and condition", active(), "[false false false ]")
		w.put(protectedSite())
		w.secrets(secrets{"shop/tls": keyPair("one"), "shop/users": passwords, "skein-system/default": keyPair("default")})
		w.sleep(saveInterval)
		w.expect("with a Site", active(), "[true true true Serving]")
		w.remove(protectedSite())
		w.sleep(saveInterval)
		w.expect("after the last Site", active(), "[false false false ]")
		w.expect("entries in the router", len(w.config().Hosts)+len(w.config().Backends)+len(w.config().Secrets), "0")
	})
}

func TestUpdatesAreIncremental(t *testing.T) {
	withFixture(t, func(w *fixture) {
		last := func() []any {
			u := w.applied()[len(w.applied())-1]
			return []any{u.Reset, u.Settings != nil, keys(u.Hosts), keys(u.Backends)}
		}
		w.put(newSite("a.test", "web", "api"))
		w.put(newSite("*.b.test", "web"))
		w.expect("new Site with a known backend", last(), "[false false [*.b.test] []]")
		w.setEndpoint("shop/web:80", "10.64.0.1:8080")
		w.expect("new endpoint", last(), "[false false [] [shop/web:80]]")
		w.remove(newSite("a.test"))
		w.expect("deleted Site", last(), "[false false [a.test] [shop/api:80]]")
		w.expect("hosts", keys(w.config().Hosts), "[*.b.test]")
		w.expect("shared backend", w.config().Backends["shop/web:80"].Endpoints, "[10.64.0.1:8080]")
		w.expect("watched backends", keys(w.endpoints), "[shop/web:80]")

		settings := &ingress.Router{ObjectMeta: metav1.ObjectMeta{Name: ingress.RouterName}}
		settings.Spec.TrustedProxies = []string{"192.0.2.7", "198.51.100.0/24"}
		w.put(settings)
		w.expect("new settings", last(), "[false true [] []]")
		w.expect("trusted proxies", w.config().Settings.TrustedProxies, "[192.0.2.7/32 198.51.100.0/24]")
		w.remove(settings)
		w.expect("deleted settings", w.config().Settings.TrustedProxies, "[]")
	})
}

func TestFailedUpdateIsRetried(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.put(newSite("a.test", "web"))
		w.edit(func() { w.applyErr = errors.New("timeout") })
		w.put(newSite("b.test", "api"))
		w.put(newSite("c.test", "db"))
		w.remove(newSite("b.test"))
		w.expect("condition", w.condition(), core.ReasonRouterFailed)
		w.edit(func() { w.applyErr = nil })
		w.sleep(retryInterval)
		w.expect("hosts", keys(w.config().Hosts), "[a.test c.test]")
		w.expect("backends", keys(w.config().Backends), "[shop/db:80 shop/web:80]")
		w.expect("condition", w.condition(), core.ReasonRouterServing)
	})
}

func TestSyncWaitsForRouter(t *testing.T) {
	withFixture(t, func(w *fixture) {
		syncTime := func() time.Duration {
			start := time.Now()
			if err := w.routing.Sync(w.Context()); err != nil {
				w.Error(err)
			}
			return time.Since(start)
		}
		w.expect("without Sites", syncTime(), "0s")
		w.put(newSite("a.test", "web"))
		hold := make(chan struct{})
		w.edit(func() { w.applyHold = hold })
		w.setEndpoint("shop/web:80", "10.64.0.1:8080")
		ctx, cancel := context.WithTimeout(w.Context(), time.Minute)
		defer cancel()
		w.expect("hung router", w.routing.Sync(ctx), context.DeadlineExceeded.Error())

		w.setEndpoint("shop/web:80", "10.64.0.2:8080") // not part of the update in progress
		second := make(chan struct{})
		w.edit(func() { w.applyHold = second })
		time.AfterFunc(time.Second, func() { close(hold) })
		time.AfterFunc(2*time.Second, func() { close(second) })
		w.expect("slow router", syncTime(), "2s")
		w.expect("endpoints", w.config().Backends["shop/web:80"].Endpoints, "[10.64.0.2:8080]")
	})
}

func TestStatusWaitsForIndexAndSecrets(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.put(protectedSite())
		index := w.store.Index()
		status := func() *skeinv1.RouterStatusResponse {
			resp, err := w.routing.Status(w.Context(), &skeinv1.RouterStatusRequest{WaitIndex: index, Stats: true})
			if err != nil {
				w.Error(err)
			}
			return resp
		}
		if resp := status(); resp.GetIndex() >= index {
			w.Errorf("index %d is reported as applied before the Site's Secrets have arrived", resp.GetIndex())
		}
		done := make(chan *skeinv1.RouterStatusResponse)
		go func() { done <- status() }()
		synctest.Wait()
		w.secrets(secrets{"shop/tls": keyPair("one")})
		resp := <-done
		got := []any{resp.GetIndex() >= index, resp.GetReady(), len(resp.GetListeners()), len(resp.GetStats()) > 0}
		w.expect("status", got, "[true true 1 true]")
	})
}

func TestCondition(t *testing.T) {
	t.Parallel()
	plan := Plan{Listeners: []process.Listener{port80}}
	open := []process.ListenerStatus{{Listener: port80, Open: true}}
	busy := []process.ListenerStatus{{Listener: port80, Error: "in use"}}
	for name, tt := range map[string]struct {
		plan   Plan
		status process.Status
		want   string
	}{
		"serving":        {plan, process.Status{PID: 7, Listeners: open}, core.ReasonRouterServing},
		"no process yet": {plan, process.Status{Listeners: open}, core.ReasonRouterStarting},
		"no socket yet":  {plan, process.Status{PID: 7}, core.ReasonRouterStarting},
		"crashing":       {plan, process.Status{Listeners: open, Error: "exit 2"}, core.ReasonRouterFailed},
		"port in use":    {plan, process.Status{Listeners: busy}, core.ReasonRouterPort},
		"excluded":       {Plan{Excluded: "label"}, process.Status{}, core.ReasonRouterExcluded},
	} {
		c := newCondition(tt.plan, tt.status, nil)
		if c.Reason != tt.want || (c.Status == corev1.ConditionTrue) != (tt.want == core.ReasonRouterServing) || c.Message == "" {
			t.Errorf("%s: got %v, want reason %s", name, c, tt.want)
		}
	}
}

func TestStaleAgentLeavesRouterAlone(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.commit()
		w.put(newSite("a.test", "web"))
		w.stop()
		w.store = state.New() // the last commit was not saved
		w.commit()
		w.restart()
		w.sleep(time.Minute)
		serving := func() []any { return []any{keys(w.config().Hosts), w.process.Status().PID != 0} }
		w.expect("without a voter", serving(), "[[a.test] true]")

		w.edit(func() { w.lagging = true })
		w.put(newSite("a.test", "web"))
		w.put(newSite("b.test", "web"))
		w.expect("while the data plane catches up", serving(), "[[a.test] true]")
		w.edit(func() { w.lagging = false })
		w.sleep(retryInterval)
		w.expect("after catching up", serving(), "[[a.test b.test] true]")
	})
}

func TestVersionIgnoresUnrelatedCommits(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.put(newSite("a.test", "web"))
		w.commit()
		w.setEndpoint("shop/web:80", "10.64.0.1:8080")
		w.expect("version", w.config().Version.Index, "1")
	})
}

func TestConditionSurvivesRestart(t *testing.T) {
	withFixture(t, func(w *fixture) {
		w.put(newSite("a.test", "web"))
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}
		w.routing.AddTo(&node.Status)
		w.put(node)
		w.restart()
		w.expect("while waiting for Secrets", w.condition(), core.ReasonRouterServing)
	})
}

func TestScopedSite(t *testing.T) {
	withFixture(t, func(w *fixture) {
		s := newSite("a.test")
		s.Spec.Scope = route.Scope("shop", "gw", 8443)
		s.Spec.Issuer = ingress.IssuerLocal
		s.Name = s.Spec.Name()
		s.Spec.Rules = []route.Rule{{Kind: route.KindHTTPRoute, Namespace: "shop", Shares: []route.Share{
			{Target: route.Target{Namespace: "other", Service: "web", Port: "80"}, Weight: 1},
			{Target: route.Target{Namespace: "other", Service: "denied", Port: "80"}, Weight: 1, Problem: "not permitted"},
		}}}
		w.put(newSite("a.test"))
		w.put(s)
		w.secrets(secrets{"skein-system/a": keyPair("issued")})
		w.put(newIssued("a.test", "skein-system/a"))
		w.expect("backends", keys(w.config().Backends), "[other/web:80]")
		w.expect("certificates", []string{w.certificateOf("shop/gw:8443/a.test"), w.certificateOf("a.test")}, "[issued ]")
		w.remove(s)
		w.expect("after deletion", []any{keys(w.config().Hosts), keys(w.config().Backends)}, "[[a.test] []]")
	})
}
