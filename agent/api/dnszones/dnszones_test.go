package dnszones_test

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/dnsrecords"
	"github.com/skein-dev/skein/agent/network/dnsprovider"
	"github.com/skein-dev/skein/agent/network/dnsprovider/dnsprovidertest"
	"github.com/skein-dev/skein/agent/network/dnsprovider/providers"
	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	zone = "xn--bcher-kva.example"
	shop = "shop." + zone
)

// A world has the API, the leader's controller, and a mock of Cloudflare with the zone bücher.example.
type world struct {
	*apitest.World
	dns  skeinv1connect.DNSServiceClient
	mock *dnsprovidertest.Cloudflare
	add  *skeinv1.AddZoneRequest
}

// soleWriter is enough consensus for a controller that only commits.
type soleWriter struct{ backend.Consensus }

func (soleWriter) Confirm(context.Context) error { return nil }

func (soleWriter) Reserve(ctx context.Context, _ []state.Key) (context.Context, func()) {
	return ctx, func() {}
}

func start(t *testing.T) *world {
	w := &world{World: apitest.New(t), mock: dnsprovidertest.NewCloudflare(zone, "hunter1")}
	server := httptest.NewServer(w.mock)
	t.Cleanup(server.Close)
	w.Backend.Cfg.DialOutward = (&net.Dialer{}).DialContext
	w.dns = skeinv1connect.NewDNSServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	w.add = &skeinv1.AddZoneRequest{Name: "Bücher.example.", Provider: dnsprovider.Cloudflare, Endpoint: server.URL, Token: "hunter1\n"}

	node, _ := w.Backend.Node("n1")
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}, {Type: core.NodeRouterReady, Status: corev1.ConditionTrue}}
	w.Put(node)
	w.Put(&ingress.Site{ObjectMeta: metav1.ObjectMeta{Name: shop, UID: "site"}, Spec: ingress.SiteSpec{Host: shop, Owner: "default"}})
	term := controller.NewTerm(controller.Config{Consensus: soleWriter{w.Consensus}, Now: time.Now, Sealer: w.Backend.Cfg.Sealer}, slog.New(slog.DiscardHandler))
	done := make(chan error)
	go func() {
		done <- dnsrecords.Run(t.Context(), term, dnsrecords.Config{ClusterID: "c1", Open: func(cfg dnsprovider.Config) (dnsprovider.Provider, error) {
			cfg.Dial = (&net.Dialer{}).DialContext
			return providers.New(cfg)
		}})
	}()
	t.Cleanup(func() { <-done; term.Close() })
	return w
}

func (w *world) mustAdd() *skeinv1.ZoneInfo {
	w.T.Helper()
	out, err := w.dns.AddZone(w.T.Context(), w.add)
	if err != nil {
		w.T.Fatal(err)
	}
	return out.GetZone()
}

// records returns the records of a name at the provider.
func (w *world) records(name string) []dnsprovider.RecordSet {
	w.T.Helper()
	p, err := providers.New(dnsprovider.Config{Type: dnsprovider.Cloudflare, Zone: zone, Endpoint: w.add.GetEndpoint(), Token: w.add.GetToken(), Dial: w.Backend.Cfg.DialOutward})
	if err != nil {
		w.T.Fatal(err)
	}
	sets, err := p.Get(w.T.Context(), name)
	if err != nil {
		w.T.Fatal(err)
	}
	return sets
}

func (w *world) token(role string) string {
	w.T.Helper()
	out, err := w.Root.CreateToken(w.T.Context(), &skeinv1.CreateTokenRequest{Role: role})
	if err != nil {
		w.T.Fatal(err)
	}
	return out.GetToken()
}

func (w *world) status(client skeinv1connect.ClusterServiceClient) string {
	w.T.Helper()
	out, err := client.Status(w.T.Context(), &skeinv1.StatusRequest{})
	if err != nil {
		w.T.Fatal(err)
	}
	return strings.Join(strings.Fields(out.GetText()), " ")
}

func TestInternationalZoneIsAddedAndRemoved(t *testing.T) {
	w := start(t)
	ctx := t.Context()
	info := w.mustAdd()
	if r := info.GetRecords(); info.GetName() != zone || len(r) != 1 || !slices.Equal(r[0].GetAddresses(), []string{"192.0.2.1"}) {
		t.Fatalf("AddZone() = %v, want the zone in Punycode with the record of its host", info)
	}
	if left := w.records("_skein-test." + zone); len(left) > 0 {
		t.Errorf("the test left %v", left)
	}
	apitest.WantError(t, apitest.ErrorOf(w.dns.AddZone(ctx, w.add)), connect.CodeAlreadyExists, backend.ExitFailed)

	kept, err := w.dns.RemoveZone(ctx, &skeinv1.RemoveZoneRequest{Name: "bücher.example"})
	if err != nil || !slices.Equal(kept.GetNames(), []string{shop}) || len(w.records(shop)) != 2 {
		t.Fatalf("RemoveZone() = %v, %v, and left %v; want the address and the marker kept", kept, err, w.records(shop))
	}
	if r := w.mustAdd().GetRecords()[0]; r.GetProblem() != "" {
		t.Errorf("the cluster does not recognize its records: %v", r)
	}
	if _, err := w.dns.RemoveZone(ctx, &skeinv1.RemoveZoneRequest{Name: zone, DeleteRecords: true}); err != nil || len(w.records(shop)) > 0 {
		t.Errorf("RemoveZone() = %v, and left %v", err, w.records(shop))
	}
	if len(w.Consensus.Store().List(object.KindSecret, ingress.SystemNamespace, "")) > 0 {
		t.Error("the Secret outlived its zone")
	}
}

func TestBadZonesAreNotStored(t *testing.T) {
	w := start(t)
	for want, edit := range map[string]func(*skeinv1.AddZoneRequest){
		"rejected the credentials": func(r *skeinv1.AddZoneRequest) { r.Token = "wrong" },
		"does not have the zone":   func(r *skeinv1.AddZoneRequest) { r.Name = "other.example" },
		"invalid zone":             func(r *skeinv1.AddZoneRequest) { r.Name = "https://example.com" },
		"invalid name":             func(r *skeinv1.AddZoneRequest) { r.Name = "bü cher.example" },
		"unknown provider":         func(r *skeinv1.AddZoneRequest) { r.Provider = "route53" },
		"between 60 and 300":       func(r *skeinv1.AddZoneRequest) { r.Settings.TtlSeconds = new(int64(5)) },
		"invalid API name":         func(r *skeinv1.AddZoneRequest) { r.Settings.ApiName = new("api.other.example") },
		"invalid namespace":        func(r *skeinv1.AddZoneRequest) { r.Settings.Namespaces = []string{"Shop"} },
	} {
		req := &skeinv1.AddZoneRequest{Name: zone, Provider: dnsprovider.Cloudflare, Endpoint: w.add.GetEndpoint(), Token: "hunter1", Settings: &skeinv1.ZoneSettings{}}
		edit(req)
		if _, err := w.dns.AddZone(t.Context(), req); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("AddZone() = %v, want %q", err, want)
		}
	}
	if stored := w.Consensus.Store(); len(zones.List(stored))+len(stored.List(object.KindSecret, "", "")) > 0 {
		t.Error("a zone or a token was stored")
	}
}

func TestTokenCannotBeReadOrRedirected(t *testing.T) {
	w := start(t)
	ctx := t.Context()
	w.mustAdd()
	editor := skeinv1connect.NewDNSServiceClient(w.Dial(w.Server.ClientHandler(), w.token("edit")))
	for _, err := range []error{
		apitest.ErrorOf(editor.AddZone(ctx, w.add)), apitest.ErrorOf(editor.ListZones(ctx, &skeinv1.ListZonesRequest{})),
		apitest.ErrorOf(editor.UpdateZone(ctx, &skeinv1.UpdateZoneRequest{Name: zone})), apitest.ErrorOf(editor.TestZone(ctx, &skeinv1.TestZoneRequest{Name: zone})),
		apitest.ErrorOf(editor.ReplaceRecords(ctx, &skeinv1.ReplaceRecordsRequest{Zone: zone, Name: shop})),
		apitest.ErrorOf(editor.TakeOverZone(ctx, &skeinv1.TakeOverZoneRequest{Name: zone})), apitest.ErrorOf(editor.RemoveZone(ctx, &skeinv1.RemoveZoneRequest{Name: zone})),
	} {
		apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
	}
	if _, err := w.Apply("{apiVersion: skein.dev/v1, kind: DNSZone, metadata: {name: " + zone + "}}"); err == nil {
		t.Error("a manifest can change a zone")
	}
	_, err := w.dns.AddZone(ctx, &skeinv1.AddZoneRequest{Name: zone, Endpoint: w.add.GetEndpoint() + "/other", Replace: true})
	if err == nil || !strings.Contains(err.Error(), "the token is empty") {
		t.Errorf("changing the endpoint without a token: %v", err)
	}
	var stored bytes.Buffer
	if err := w.Consensus.Store().WriteSnapshot(&stored); err != nil {
		t.Fatal(err)
	}
	if list, err := w.dns.ListZones(ctx, &skeinv1.ListZonesRequest{}); err != nil || strings.Contains(list.String()+stored.String(), "hunter") {
		t.Errorf("ListZones() = %v, %v; want the token neither listed nor stored in plaintext", list, err)
	}
}

func TestRevokedTokenIsReported(t *testing.T) {
	w := start(t)
	ctx := t.Context()
	w.add.Settings = &skeinv1.ZoneSettings{Namespaces: []string{"default", "blog"}}
	w.mustAdd()
	w.mock.SetToken("hunter2")
	apitest.WantError(t, apitest.ErrorOf(w.dns.TestZone(ctx, &skeinv1.TestZoneRequest{Name: zone})), connect.CodeFailedPrecondition, backend.ExitFailed)
	const problem, detail = "the token does not work", "rejected the credentials"
	if got := w.status(w.Root); !strings.Contains(got, problem) || !strings.Contains(got, detail) {
		t.Errorf("the administrator's status is:\n%s", got)
	}
	if got := w.status(w.Client(w.Server.ClientHandler(), w.token("view"))); !strings.Contains(got, problem) || strings.Contains(got, detail) {
		t.Errorf("a viewer's status is:\n%s", got)
	}
	w.add = &skeinv1.AddZoneRequest{Name: zone, Token: "hunter2", Replace: true}
	if info := w.mustAdd(); len(info.GetSettings().GetNamespaces()) != 2 || strings.Contains(w.status(w.Root), "DNS zone") {
		t.Errorf("after replacing the token, the zone is %v, and the status is:\n%s", info, w.status(w.Root))
	}
}

func TestWithdrawnNamespaceLosesItsRecords(t *testing.T) {
	w := start(t)
	w.mustAdd()
	out, err := w.dns.UpdateZone(t.Context(), &skeinv1.UpdateZoneRequest{Name: zone, Settings: &skeinv1.ZoneSettings{Namespaces: []string{"blog"}}})
	if err != nil || !slices.Equal(out.GetDeleted(), []string{shop}) || len(w.records(shop)) > 0 {
		t.Errorf("UpdateZone() = %v, %v, and left %v", out, err, w.records(shop))
	}
	if got := w.status(w.Root); !strings.Contains(got, "namespace default may not use the zone") {
		t.Errorf("the status is:\n%s", got)
	}
}

func TestTokenThatIsLimitedToSomeNames(t *testing.T) {
	w := start(t)
	const blog = "blog." + zone
	w.mock.Protect("_skein-test." + zone)
	w.mock.Protect(blog)
	w.Put(&ingress.Site{ObjectMeta: metav1.ObjectMeta{Name: blog, UID: "blog"}, Spec: ingress.SiteSpec{Host: blog, Owner: "default"}})

	info := w.mustAdd()
	if warnings := strings.Join(info.GetWarnings(), ""); !strings.Contains(warnings, "may not write a test record") || len(w.records(shop)) != 2 {
		t.Errorf("AddZone() = %v, want a warning and the records of %s", info, shop)
	}
	if got := w.status(w.Root); !strings.Contains(got, blog+": the DNS provider refuses") || strings.Contains(got, "token does not work") {
		t.Errorf("the status is:\n%s", got)
	}

	// The test can now use a name below the published host.
	out, err := w.dns.TestZone(t.Context(), &skeinv1.TestZoneRequest{Name: zone})
	if err != nil || out.GetRefused() || len(w.records("_skein-test."+shop)) > 0 {
		t.Errorf("TestZone() = %v, %v, and left %v", out, err, w.records("_skein-test."+shop))
	}
}

func TestReplaceRecords(t *testing.T) {
	for name, tt := range map[string]struct {
		old  map[string]string // by type
		want []string
	}{
		"addresses": {
			map[string]string{"A": "198.51.100.1", "AAAA": "2001:db8::1"},
			[]string{shop + ". 3600 A 198.51.100.1", shop + ". 3600 AAAA 2001:db8::1"},
		},
		"alias": {map[string]string{"CNAME": "example.net"}, []string{shop + ". 3600 CNAME example.net."}},
		"other cluster": {
			map[string]string{"A": "198.51.100.1", "TXT": "skein-cluster=a"},
			[]string{shop + ". 3600 A 198.51.100.1", shop + `. 3600 TXT "skein-cluster=a"`},
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := start(t)
			const blog = "blog." + zone
			w.Put(&ingress.Site{ObjectMeta: metav1.ObjectMeta{Name: blog, UID: "blog"}, Spec: ingress.SiteSpec{Host: blog, Owner: "default"}})
			for typ, value := range tt.old {
				for _, host := range []string{shop, blog} {
					w.mock.Add(dnsprovidertest.CloudflareRecord{Name: host, Type: typ, Content: value, TTL: 3600})
				}
			}
			before := w.records(blog)
			w.mustAdd()

			req := &skeinv1.ReplaceRecordsRequest{Zone: zone, Name: "shop.bücher.example"}
			out, err := w.dns.ReplaceRecords(t.Context(), req)
			if err != nil || !slices.Equal(out.GetReplaced().GetRecords(), tt.want) {
				t.Fatalf("ReplaceRecords() = %v, %v; want the records %q", out, err, tt.want)
			}
			if sets := w.records(shop); len(sets) != 2 || !slices.Equal(sets[0].Values, []string{"192.0.2.1"}) || !slices.Equal(sets[1].Values, []string{out.GetMarker()}) {
				t.Errorf("the name has %v, want the node's address and the marker", sets)
			}
			if diff := cmp.Diff(before, w.records(blog)); diff != "" {
				t.Errorf("another name changed (-want +got):\n%s", diff)
			}

			out, err = w.dns.ReplaceRecords(t.Context(), req)
			if kept := out.GetZone().GetReplaced(); err != nil || out.GetReplaced() != nil || len(kept) != 1 || !slices.Equal(kept[0].GetRecords(), tt.want) {
				t.Errorf("a second ReplaceRecords() = %v, %v; want only the original records listed", out, err)
			}
		})
	}
}

func TestRecordsAreNotReplacedWithUselessOnes(t *testing.T) {
	w := start(t)
	for _, host := range []string{shop, "mail." + zone} {
		w.mock.Add(dnsprovidertest.CloudflareRecord{Name: host, Type: "A", Content: "198.51.100.1", TTL: 3600})
	}
	before := w.mock.Records()
	w.mustAdd()

	wantError := func(name, text string) {
		t.Helper()
		_, err := w.dns.ReplaceRecords(t.Context(), &skeinv1.ReplaceRecordsRequest{Zone: zone, Name: name})
		if err == nil || !strings.Contains(err.Error(), text) || !slices.Equal(w.mock.Records(), before) {
			t.Errorf("ReplaceRecords(%s) = %v, and left %v; want %q and no change", name, err, w.mock.Records(), text)
		}
	}
	wantError("mail."+zone, "is not a host")

	node, _ := w.Backend.Node("n1")
	node.Annotations = map[string]string{zones.AnnotationPublicAddresses: "10.0.0.1"}
	w.Put(node)
	wantError(shop, "private addresses")

	node.Status.Conditions = nil
	w.Put(node)
	wantError(shop, "no node can serve it")

	z := zones.Get(w.Consensus.Store(), zone)
	z.Spec.Paused = true
	w.Put(z)
	wantError(shop, "paused")
}
