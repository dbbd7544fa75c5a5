package connect_test

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

type fixedRouter struct{ status *skeinv1.RouterStatusResponse }

func (r fixedRouter) Status(context.Context, *skeinv1.RouterStatusRequest) (*skeinv1.RouterStatusResponse, error) {
	return r.status, nil
}

func shopIngress(namespace, name, spec string) string {
	return fmt.Sprintf(`{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: %s, namespace: %s}, spec: {%s rules: [
  {host: shop.test, http: {paths: [{path: /app, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}}`, name, namespace, spec)
}

// siteWorld is a cluster in which https://shop.test/app works.
type siteWorld struct {
	*apitest.World
	router *skeinv1.RouterStatusResponse
	cert   *ingress.TLSCertificate
	slice  *discoveryv1.EndpointSlice
}

func newSiteWorld(t *testing.T) *siteWorld {
	t.Helper()
	w := &siteWorld{World: apitest.New(t)}
	w.router = &skeinv1.RouterStatusResponse{
		Reason: core.ReasonRouterServing, Pid: 7, Index: 1 << 30,
		Listeners: []*skeinv1.RouterListener{{Address: "0.0.0.0:80"}, {Address: "0.0.0.0:443", Tls: true}},
	}
	w.Backend.Cfg.Router = fixedRouter{w.router}
	w.Backend.Cfg.LookupIP = func(context.Context, string, string) ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr("203.0.113.9")}, nil
	}
	w.MustApply("{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}")
	w.MustApply(shopIngress("default", "web", "tls: [{hosts: [shop.test]}],"))
	w.slice = &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "slice", Labels: map[string]string{object.LabelServiceName: "web"}},
		Endpoints:  []discoveryv1.Endpoint{{Addresses: []string{"10.64.0.2"}}},
	}
	w.cert = &ingress.TLSCertificate{
		ObjectMeta: metav1.ObjectMeta{Name: "shop.test", UID: "cert"},
		Spec:       ingress.TLSCertificateSpec{Host: "shop.test", Issuer: ingress.IssuerLocal},
		Status: ingress.TLSCertificateStatus{
			Secret: "skein-system/key", NotAfter: metav1.NewTime(time.Now().AddDate(0, 2, 0)), RenewTime: metav1.NewTime(time.Now().AddDate(0, 1, 0)),
		},
	}
	w.storeSite()
	return w
}

// storeSite stores the Site for shop.test, as the leader's controller would.
func (w *siteWorld) storeSite() {
	spec, _ := sites.New(w.Consensus.Store(), nil, time.Now()).Site("shop.test")
	w.Put(&ingress.Site{ObjectMeta: metav1.ObjectMeta{Name: "shop.test", UID: "site"}, Spec: *spec})
}

func TestCheckSites(t *testing.T) {
	t.Parallel()
	const url = "https://shop.test/app/x"
	now := time.Now().Format(time.RFC3339)
	loop := `{"loops":[{"host":"shop.test","peer":"198.51.100.7","time":"` + now + `"}]}`
	rival := func(w *siteWorld) {
		w.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "other", UID: "other"}})
		w.MustApply(shopIngress("other", "web", ""))
	}
	port80Only := func(w *siteWorld) {
		w.router.Reason = core.ReasonRouterHTTPOnly
		w.router.Message = "nginx uses port 443"
		w.router.Listeners = w.router.Listeners[:1]
	}
	for _, tt := range []struct {
		name, target string // a URL, or the namespace of ingress/web
		change       func(*siteWorld)
		want         string // the start of the first check that is not OK
		hint         string
	}{
		{name: "URL", target: url},
		{name: "Ingress", target: "default"},
		{name: "typo", target: "https://shpo.test", want: "PROBLEM host: no Ingress has a rule", hint: "did you mean shop.test?"},
		{name: "path", target: "https://SHOP.test./app/../application", want: "PROBLEM rule: no rule for shop.test matches /application"},
		{
			name: "other owner", target: "other", change: rival,
			want: "PROBLEM host: ingress other/web is not used, because namespace default claimed", hint: "use another host, because ingress default/web already serves the same path",
		},
		{name: "rival", target: url, change: rival, want: "WARNING host: ingress other/web is not used"},
		{
			name: "class", target: url, change: func(w *siteWorld) { w.MustApply(shopIngress("default", "web", "ingressClassName: internal-only,")) },
			want: "PROBLEM host: ingress default/web: the router does not serve this Ingress",
		},
		{
			name: "stale Site", target: "http://shop.test/app", change: func(w *siteWorld) { w.MustApply(shopIngress("default", "web", "")) },
			want: "PENDING host: the leader has not applied",
		},
		{
			name: "no TLS", target: url, change: func(w *siteWorld) { w.MustApply(shopIngress("default", "web", "")); w.storeSite() },
			want: "PROBLEM certificate: shop.test has no certificate", hint: "annotate ingress/web skein.dev/tls=auto",
		},
		{
			name: "no Secret", target: url, want: "PROBLEM certificate: secret default/own does not exist", hint: "create secret tls own",
			change: func(w *siteWorld) {
				w.MustApply(shopIngress("default", "web", "tls: [{secretName: own}],"))
				w.storeSite()
			},
		},
		{
			name: "unused Secret", target: url, want: "WARNING certificate: shop.test gets an automatic certificate instead of secret own",
			change: func(w *siteWorld) {
				w.MustApply("{apiVersion: v1, kind: Secret, metadata: {name: own}, stringData: {tls.crt: '', tls.key: ''}}")
				own := shopIngress("default", "web", "tls: [{secretName: own}],")
				w.MustApply(strings.Replace(own, "metadata: {", "metadata: {annotations: {skein.dev/tls: auto}, ", 1))
			},
		},
		{
			name: "no passwords", target: url,
			want: "PROBLEM rule: the rule for shop.test/app (Prefix) is unusable: secret users, which holds the passwords, does not " +
				`exist in namespace default; create it with "skein -n default create secret generic users --from-file auth=FILE"`,
			change: func(w *siteWorld) {
				const auth = "nginx.ingress.kubernetes.io/auth-"
				ing := shopIngress("default", "web", "tls: [{hosts: [shop.test]}],")
				w.MustApply(strings.Replace(ing, "metadata: {", "metadata: {annotations: {"+auth+"type: basic, "+auth+"secret: users}, ", 1))
				w.storeSite()
			},
		},
		{
			name: "no endpoints", target: url, change: func(w *siteWorld) { w.slice.Endpoints = nil },
			want: "PROBLEM service: service web has no ready endpoints: no Pod or workload matches",
		},
		{name: "ordering", target: url, change: func(w *siteWorld) { w.cert.Status.Secret = "" }, want: "PENDING certificate"},
		{
			name: "order failed", target: url, change: func(w *siteWorld) {
				w.cert.Status.Secret = ""
				w.cert.Status.Error = "timeout"
			},
			want: "PROBLEM certificate: no certificate was issued: timeout",
		},
		{name: "renewal failed", target: url, change: func(w *siteWorld) { w.cert.Status.Error = "timeout" }, want: "WARNING certificate"},
		{
			name: "expired", target: url, change: func(w *siteWorld) { w.cert.Status.NotAfter.Time = time.Now().Add(-time.Hour) },
			want: "PROBLEM certificate: the certificate expired",
		},
		{name: "router lags", target: url, change: func(w *siteWorld) { w.router.Index = 1 }, want: "PENDING ports: waiting for the router on n1"},
		{
			name: "pool address", target: url, want: "PROBLEM ports: no site is reachable at the router's address 192.0.2.50",
			change: func(w *siteWorld) {
				w.Put(&ingress.Router{ObjectMeta: metav1.ObjectMeta{Name: ingress.RouterName, UID: "r"}, Spec: ingress.RouterSpec{Address: "192.0.2.50"}})
			},
		},
		{name: "port taken", target: url, change: port80Only, want: "PROBLEM ports: on n1, nginx uses port 443"},
		{name: "other port taken", target: "http://shop.test/app", change: port80Only, want: "WARNING ports"},
		{
			name: "loop", target: url, change: func(w *siteWorld) { w.router.Stats = []byte(loop) },
			want: "WARNING redirects: the router keeps redirecting 198.51.100.7", hint: `"skein router set --trusted-proxies 198.51.100.7"`,
		},
		{name: "loop fixed", target: url, change: func(w *siteWorld) {
			w.router.Stats = []byte(loop)
			w.MustApply("{apiVersion: skein.dev/v1, kind: Router, metadata: {name: default}, spec: {trustedProxies: [198.51.100.0/24]}}")
		}},
		{name: "backend error", target: url, want: "WARNING errors: a request to service web failed", change: func(w *siteWorld) {
			w.router.Stats = []byte(`{"routes":[{"host":"shop.test","path":"/app","namespace":"default","ingress":"web","service":"web",` +
				`"lastError":"refused","lastErrorTime":"` + now + `"}]}`)
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newSiteWorld(t)
			if tt.change != nil {
				tt.change(w)
			}
			w.Put(w.cert)
			w.Put(w.slice)
			req := &skeinv1.CheckSitesRequest{Url: tt.target, Thorough: true}
			if !strings.Contains(tt.target, "://") {
				req.Url = ""
				req.Ingresses = []*skeinv1.ObjectRef{{Namespace: tt.target, Name: "web"}}
			}
			resp, err := skeinv1connect.NewExplainServiceClient(w.Dial(w.Server.SocketHandler(), "")).CheckSites(t.Context(), req)
			if err != nil {
				t.Fatal(err)
			}
			report := resp.GetSites()[0]
			var got, hint string
			for _, c := range report.GetChecks() {
				if got == "" && c.GetResult() != skeinv1.SiteCheck_RESULT_OK {
					got = fmt.Sprintf("%s %s: %s", strings.TrimPrefix(c.GetResult().String(), "RESULT_"), c.GetAbout(), c.GetSummary())
					hint = c.GetHint()
				}
			}
			if !strings.HasPrefix(got, tt.want) || tt.want == "" && got != "" || !strings.Contains(hint, tt.hint) {
				t.Errorf("got %q with the hint %q, want %q and %q", got, hint, tt.want, tt.hint)
			}
			if tt.want == "" && (!strings.HasPrefix(report.GetUrl(), "https://shop.test/app") || len(report.GetResolved()) != 1) {
				t.Errorf("report = %v, want the site's URL and one resolved address", report)
			}
		})
	}
}

func TestListRouters(t *testing.T) {
	w := newSiteWorld(t)
	w.router.Stats = []byte(`{"connections":2,"routes":[{"requests":{"200":5,"404":1}},{"requests":{"503":3}}]}`)
	client := skeinv1connect.NewExplainServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	resp, err := client.ListRouters(t.Context(), &skeinv1.ListRoutersRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if r := resp.GetRouters()[0]; resp.GetSites() != 1 || r.GetConnections() != 2 || r.GetRequests() != 9 || r.GetErrors() != 3 || len(r.GetListeners()) != 2 {
		t.Errorf("ListRouters() = %v, want 1 site, 2 connections, 9 requests, 3 errors and 2 listeners", resp)
	}
}

func TestStatusReportsIngressWithoutPods(t *testing.T) {
	w := newSiteWorld(t)
	check := func(want string) {
		t.Helper()
		resp, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
		if got := strings.Contains(resp.GetText(), "get status 503"); err != nil || got != (want != "") || !strings.Contains(resp.GetText(), want) {
			t.Errorf("want %q in:\n%s%v", want, resp.GetText(), err)
		}
	}
	const prefix = "ingress default/web: requests for service web get status 503: "
	check(prefix + "no Pod or workload matches")
	w.MustApply(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 0, selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: web}]}}}}`)
	check("Notes:\n  " + prefix + "deployment/web has no Pods")
	w.Put(w.slice)
	check("")
}

// routerPeers answers for the routers of other nodes. A node without a status never responds.
type routerPeers struct {
	apitest.NoPeers
	status map[string]*skeinv1.RouterStatusResponse
}

func (p routerPeers) Router(node string) skeinv1connect.RouterPeerServiceClient {
	return peerRouter{status: p.status[node]}
}

type peerRouter struct {
	skeinv1connect.RouterPeerServiceClient
	status *skeinv1.RouterStatusResponse
}

func (r peerRouter) RouterStatus(ctx context.Context, _ *skeinv1.RouterStatusRequest) (*skeinv1.RouterStatusResponse, error) {
	if r.status == nil {
		<-ctx.Done()
	}
	return r.status, ctx.Err()
}

func TestStatusReportsFailingRoute(t *testing.T) {
	t.Parallel()
	stats := func(path string, recent [2]int) []byte {
		return fmt.Appendf(nil, `{"routes":[{"host":"shop.test","path":%q,"namespace":"default","ingress":"web","service":"web",
"requests":{"502":99},"recentFailures":%d,"recentRequests":%d,"lastError":"connection refused","lastErrorTime":"2026-01-01T00:00:00Z"}]}`,
			path, recent[0], recent[1])
	}
	const cause = ", because the router gets no response from service web: connection refused"
	for _, tt := range []struct {
		name, path    string
		n1, n2        [2]int // failures and requests
		hung, stopped bool
		want          string
	}{
		{name: "all nodes", path: "/app", n1: [2]int{2, 2}, n2: [2]int{1, 2}, want: "requests for shop.test/app fail" + cause},
		{name: "one node", path: "/app", n1: [2]int{0, 10}, n2: [2]int{4, 4}, want: "requests for shop.test/app fail on n2" + cause},
		{name: "hung node", path: "/app", n1: [2]int{3, 3}, hung: true, want: "requests for shop.test/app fail" + cause},
		{name: "stray error", path: "/app", n1: [2]int{1, 1}},
		{name: "recovered", path: "/app", n1: [2]int{5, 10}},
		{name: "rule deleted", path: "/old", n1: [2]int{9, 9}},
		{name: "no Pods", path: "/app", n1: [2]int{9, 9}, stopped: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			w := newSiteWorld(t)
			w.Put(&corev1.Node{
				ObjectMeta: metav1.ObjectMeta{Name: "n2", UID: "n2"},
				Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
			})
			peers := routerPeers{status: map[string]*skeinv1.RouterStatusResponse{}}
			w.Backend.Cfg.Peers = peers
			if !tt.hung {
				peers.status["n2"] = &skeinv1.RouterStatusResponse{Stats: stats(tt.path, tt.n2)}
			}

			w.router.Stats = stats(tt.path, tt.n1)
			if !tt.stopped {
				w.Put(w.slice)
			}
			resp, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
			if text := resp.GetText(); err != nil || strings.Contains(text, cause) != (tt.want != "") || !strings.Contains(text, tt.want) {
				t.Errorf("want %q in:\n%s%v", tt.want, text, err)
			}
		})
	}
}

func TestApplyRejectsUnenforceableRestriction(t *testing.T) {
	w := apitest.New(t)
	const allow = "nginx.ingress.kubernetes.io/allowlist-source-range: 10.0.0.0/8"
	for _, tt := range []struct {
		path, annotation string
		rejected         bool
	}{
		{"/(admin|ops)", allow, false},
		{"/admin(?!x)", allow, false},
		{"/(?!public)", allow, true},
		{"/(?!public)", "", false},
		{"/(?!public)", allow, true}, // adds the restriction to the stored Ingress
		{"/.*(", "nginx.ingress.kubernetes.io/auth-type: basic, nginx.ingress.kubernetes.io/auth-secret: users", true},
	} {
		_, err := w.Apply(fmt.Sprintf(`{apiVersion: networking.k8s.io/v1, kind: Ingress,
  metadata: {name: web, annotations: {nginx.ingress.kubernetes.io/use-regex: "true", %s}}, spec: {rules: [{host: shop.test,
  http: {paths: [{path: %q, pathType: ImplementationSpecific, backend: {service: {name: web, port: {number: 80}}}}]}}]}}`, tt.annotation, tt.path))
		if (err != nil) != tt.rejected || err != nil && !strings.Contains(err.Error(), "not a valid RE2") {
			t.Errorf("Apply(%+v) = %v", tt, err)
		}
	}
}

func TestStatusReportsExcludedNodes(t *testing.T) {
	w := newSiteWorld(t)
	for _, excluded := range []bool{false, true} {
		for _, row := range w.Backend.Cfg.Consensus.Store().List(object.KindNode, "", "") {
			n, err := object.Decode[corev1.Node](row)
			if err != nil {
				t.Fatal(err)
			}
			if excluded {
				n.Labels = map[string]string{corev1.LabelNodeExcludeBalancers: ""}
				w.Put(n)
			}
		}
		resp, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
		if err != nil || strings.Contains(resp.GetText(), "no site is reachable") != excluded {
			t.Errorf("all nodes excluded: %t; got:\n%s%v", excluded, resp.GetText(), err)
		}
	}
}
