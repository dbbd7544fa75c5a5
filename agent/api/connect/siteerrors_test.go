package connect_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/internal/network/routestats"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func reportingIngress(value string) string {
	annotated := "metadata: {annotations: {" + ingress.AnnotationReportErrors + `: "` + value + `"}, `
	return strings.Replace(shopIngress("default", "web", "tls: [{hosts: [shop.test]}],"), "metadata: {", annotated, 1)
}

func TestStatusReportsSiteErrors(t *testing.T) {
	const summary = "ingress default/web: requests for shop.test/app are failing: 14 of 14 for service web got a 5xx status in the last 1m"

	// Neither node alone has enough requests.
	steps := slices.Repeat([]uint32{1}, 7)
	stats, err := json.Marshal(routestats.Stats{Routes: []routestats.Route{{
		Host: "shop.test", Path: "/app", Namespace: "default", Ingress: "web", Service: "web",
		History: routestats.History{Requests: steps, Failures: steps},
	}}})
	if err != nil {
		t.Fatal(err)
	}

	w := newSiteWorld(t)
	w.Put(w.slice)
	putNode(w.World, "n2", corev1.ConditionTrue, "")
	w.router.Stats = stats
	w.Backend.Cfg.Peers = routerPeers{status: map[string]*skeinv1.RouterStatusResponse{"n2": {Stats: stats}}}
	ctx := backend.WithCaller(t.Context(), backend.RootCaller("n1", backend.RoleAdmin))
	reports := func(o *diagnose.Overview, err error) bool {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		t.Log(o.Summaries)
		return slices.ContainsFunc(o.Problems, func(p diagnose.Problem) bool {
			return p.ID == "default/ingress/web:errors/web" && p.Summary == summary && p.Sustained && p.Cause == ""
		})
	}

	dg := w.Server.Diagnoser
	if !reports(dg.Overview(ctx)) {
		t.Errorf("the overview lacks %q", summary)
	}
	if !reports(dg.NamespaceOverview(ctx, []string{"default"})) {
		t.Error("the overview of the site's namespace lacks the problem")
	}
	if reports(dg.NamespaceOverview(ctx, []string{"other"})) {
		t.Error("the overview of another namespace has the problem")
	}

	w.MustApply(reportingIngress("false"))
	if reports(dg.Overview(ctx)) {
		t.Error("the problem is reported although the Ingress has opted out")
	}
}

func TestReportErrorsAnnotationIsChecked(t *testing.T) {
	w := newSiteWorld(t)
	if _, err := w.Apply(reportingIngress("no")); err == nil || !strings.Contains(err.Error(), `must be "true" or "false"`) {
		t.Errorf("got %v for an invalid value, want the valid ones", err)
	}
}
