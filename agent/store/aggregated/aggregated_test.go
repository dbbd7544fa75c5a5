package aggregated_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/client-go/util/cert"
	v1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store/aggregated"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	apiServices = "/apis/apiregistration.k8s.io/v1/apiservices"
	name        = "v1.things.example.test"
	base        = "/apis/things.example.test/v1"
	things      = base + "/namespaces/default/things"

	aggregatedDiscovery = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
)

// A fixture is an API server with an APIService, and the server behind it. Like the servers that are
// built on Kubernetes' library, that server accepts only the front proxy's certificate.
type fixture struct {
	*apitest.World
	kube   *apitest.KubeClient
	mux    *http.ServeMux
	bundle string
	down   atomic.Bool

	mu       sync.Mutex
	requests []*http.Request
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	f := &fixture{World: apitest.New(t), mux: http.NewServeMux()}
	certPEM, keyPEM, err := cert.GenerateSelfSignedCertKey("things.default.svc", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	serving, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		t.Fatal(err)
	}
	f.bundle = base64.StdEncoding.EncodeToString(certPEM)
	server := httptest.NewUnstartedServer(http.HandlerFunc(f.serve))
	server.TLS = &tls.Config{Certificates: []tls.Certificate{serving}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
	server.TLS.ClientCAs.AppendCertsFromPEM(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: f.CA.Certificate()}))
	server.StartTLS()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
	f.Backend.Cfg.DialOutward = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}
	f.mux.HandleFunc(base, func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(metav1.APIResourceList{GroupVersion: "things.example.test/v1", APIResources: []metav1.APIResource{
			{Name: "things", Kind: "Thing", Namespaced: true, Verbs: []string{"list", "deletecollection"}},
			{Name: "pods/queue_length", Kind: "MetricValueList", Namespaced: true, Verbs: []string{"get"}},
			{Name: "parts", Kind: "Part", Namespaced: true, Verbs: []string{"list", "delete"}},
			{Name: "regions", Kind: "Region", Verbs: []string{"list", "deletecollection"}},
		}})
	})
	f.mux.HandleFunc(base+"/", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Set-Cookie", "session=forged")
		body, _ := io.ReadAll(r.Body)
		fmt.Fprintf(w, `{"items": [{"metadata": {"name": "a"}}], "received": %q}`, body)
	})
	f.kube = f.Kube("")
	f.MustApply(apiService("things.example.test", "v1", "caBundle: "+f.bundle) + "\n---\n{apiVersion: v1, kind: Service, metadata: {name: things}, spec: {selector: {app: things}, ports: [{port: 443}]}}")
	f.setEndpoints("192.0.2.10")
	return f
}

func apiService(group, version, more string) string {
	return fmt.Sprintf(`{apiVersion: apiregistration.k8s.io/v1, kind: APIService, metadata: {name: %[2]s.%[1]s}, spec: {group: %[1]s, version: %[2]s,
  groupPriorityMinimum: 100, versionPriority: 100, service: {namespace: default, name: things}, %[3]s}}`, group, version, more)
}

func (f *fixture) serve(w http.ResponseWriter, r *http.Request) {
	if got := r.TLS.PeerCertificates[0].Subject; got.CommonName != identity.FrontProxyName || len(got.Organization) > 0 {
		f.T.Errorf("the client certificate is for %s", got)
	}
	f.mu.Lock()
	f.requests = append(f.requests, r.Clone(context.WithoutCancel(r.Context())))
	f.mu.Unlock()
	if f.down.Load() {
		http.Error(w, "out of order", http.StatusInternalServerError)
		return
	}
	f.mux.ServeHTTP(w, r)
}

// take returns the requests that the server has received since the last call.
func (f *fixture) take() (out []*http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	out = f.requests
	f.requests = nil
	return out
}

func (f *fixture) setEndpoints(addresses ...string) {
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Namespace: "default", Name: "things", UID: "slice", Labels: map[string]string{discoveryv1.LabelServiceName: "things"}},
		AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Port: new(int32(8443)), Protocol: new(corev1.ProtocolTCP)}},
	}
	for _, a := range addresses {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{a}})
	}
	f.Put(slice)
}

func (f *fixture) stored(name string) *v1.APIService {
	f.T.Helper()
	row, _ := f.Consensus.Store().Get(state.Key{Kind: object.KindAPIService, Name: name})
	api, err := object.Decode[v1.APIService](row)
	if err != nil {
		f.T.Fatal(err)
	}
	return api
}

// wantCheck checks an APIService and stores the result, as the leader does.
func (f *fixture) wantCheck(name, reason, text string) {
	f.T.Helper()
	api := f.stored(name)
	c := f.Backend.Aggregated.Check(f.T.Context(), api)
	if c.Reason != reason || !strings.Contains(c.Message, text) || (c.Status == v1.ConditionTrue) != (reason == "Passed" || reason == "Local") {
		f.T.Errorf("got the condition %+v, want the reason %s and the text %q", c, reason, text)
	}
	api.Status.Conditions = []v1.APIServiceCondition{c}
	f.Put(api)
}

func (f *fixture) token(role string) string {
	f.T.Helper()
	resp, err := f.Root.CreateToken(f.T.Context(), &skeinv1.CreateTokenRequest{Role: role})
	if err != nil {
		f.T.Fatal(err)
	}
	return resp.GetToken()
}

func TestServerSeesIdentityButNoCredentials(t *testing.T) {
	f := newFixture(t)
	f.Kube(f.token("view")).Do("GET", things, "").Want(403)
	if got := f.take(); len(got) > 0 {
		t.Fatalf("an unauthorized request reached the server: %s", got[0].URL)
	}
	resp := f.Kube(f.token("admin")).Do("POST", things+"?dryRun=All", "payload",
		"Impersonate-User", "anna", "Impersonate-Group", "system:masters",
		"X-Remote-User", "forged", "X-Remote-Group", "forged", "X-Remote-Extra-Scopes", "forged", "X-Remote-Uid", "forged", "X_Remote_User", "forged",
		"Connection", "X-Remote-User, X-Remote-Group", "Cookie", "session=secret").Want(200, `"received": "payload"`)
	if got := resp.Header.Get("Set-Cookie"); got != "" {
		t.Errorf("the server set the cookie %q", got)
	}
	r := f.take()[0]
	want := http.Header{
		"X-Remote-User": {"anna"}, "X-Remote-Group": {"system:masters", "system:authenticated"},
		"Accept-Encoding": {"gzip"}, "Content-Length": {"7"}, "Content-Type": {"application/yaml"}, "User-Agent": {"test"},
	}
	if diff := cmp.Diff(want, r.Header); diff != "" || r.RequestURI != things+"?dryRun=All" {
		t.Errorf("the server received %s with the headers (-want +got):\n%s", r.RequestURI, diff)
	}

	account := &user.DefaultInfo{Name: "account", Extra: map[string][]string{"example.test/pod": {"web"}}}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, things, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	direct, err := f.Backend.Aggregated.RoundTrip(f.stored(name), account, req)
	if err != nil {
		t.Fatal(err)
	}
	defer direct.Body.Close()
	if got := f.take()[0].Header; got.Get("X-Remote-Extra-example.test%2Fpod") != "web" {
		t.Errorf("the headers lack the user's extra attribute: %v", got)
	}
}

func TestProxyRefusesRedirectsAndAmbiguousPaths(t *testing.T) {
	f := newFixture(t)
	f.mux.Handle(things+"/moved", http.RedirectHandler("/api/v1/secrets", http.StatusFound))
	f.kube.Do("GET", things+"/moved", "").Want(503, "redirect")
	f.take()
	f.kube.Do("GET", things+"/a/%2e%2e/%2e%2e/other", "").Want(404)
	f.kube.Do("POST", things, strings.Repeat("a", 4<<20)).Want(413)
	if got := f.take(); len(got) > 0 {
		t.Errorf("the server received %s", got[0].URL)
	}
}

func TestProxyStreams(t *testing.T) {
	f := newFixture(t)
	f.mux.HandleFunc(things, func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "event")
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	})
	if line, err := bufio.NewReader(f.kube.Open("GET", things+"?watch=true", "").Body).ReadString('\n'); line != "event\n" {
		t.Errorf("the watch starts with %q, %v", line, err)
	}
	f.mux.HandleFunc(things+"/a/console", func(w http.ResponseWriter, _ *http.Request) {
		conn, buffer, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
		_, _ = io.Copy(conn, buffer)
	})
	resp := f.kube.Open("GET", things+"/a/console", "", "Connection", "Upgrade", "Upgrade", "echo")
	stream, ok := resp.Body.(io.ReadWriter)
	if !ok {
		t.Fatalf("got status %d, want 101", resp.StatusCode)
	}
	fmt.Fprintln(stream, "hello")
	if line, err := bufio.NewReader(stream).ReadString('\n'); line != "hello\n" {
		t.Errorf("the stream returned %q, %v", line, err)
	}
}

func TestDiscovery(t *testing.T) {
	f := newFixture(t)
	f.MustApply(apiService("things.example.test", "v2", "insecureSkipTLSVerify: true")) // the server lacks this version
	f.kube.Do("GET", "/apis", "").Want(200, `{"name":"things.example.test","versions":[{"groupVersion":"things.example.test/v1","version":"v1"}]`)
	f.kube.Do("GET", "/apis/things.example.test", "").Want(200, `"preferredVersion":{"groupVersion":"things.example.test/v1"`)
	f.kube.Do("GET", "/apis", "", "Accept", aggregatedDiscovery).Want(200, `"resource":"things"`, `"kind":"Thing"`, `"subresource":"queue_length"`)
	if got := len(f.take()); got != 2 {
		t.Errorf("the server received %d requests, want one for each version", got)
	}
	f.kube.Do("GET", base, "").Want(200, `"name":"things"`)
	f.kube.Do("DELETE", apiServices+"/"+name, "").Want(200)
	f.kube.Do("GET", base, "").Want(404)
	f.kube.Do("GET", things, "").Want(404)
}

func TestOutageAffectsOnlyItsAPI(t *testing.T) {
	f := newFixture(t)
	wantUnlisted := func() {
		t.Helper()
		for _, accept := range []string{"application/json", aggregatedDiscovery} {
			if body := f.kube.Do("GET", "/apis", "", "Accept", accept).Want(200, `"apps"`).Body; strings.Contains(body, "things") {
				t.Errorf("discovery lists an API that is down: %s", body)
			}
		}
	}
	f.down.Store(true)
	wantUnlisted() // before the leader has noticed
	f.wantCheck(name, "FailedDiscoveryCheck", "status 500: out of order")
	f.setEndpoints()
	f.wantCheck(name, "MissingEndpoints", "no endpoints")
	wantUnlisted()
	f.kube.Do("GET", things, "").Want(503, "apiservice/"+name+" is unavailable: no endpoints")
	f.kube.Do("GET", apiServices, "", "Accept", "application/json;as=Table;v=v1;g=meta.k8s.io").Want(200, "default/things", "False (MissingEndpoints)")
	if status, err := f.Root.Status(t.Context(), &skeinv1.StatusRequest{}); err != nil || !strings.Contains(status.String(), "apiservice/"+name+" is unavailable") {
		t.Errorf("Status returned %v, %v; want a problem", status, err)
	}
	f.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
	if got := f.kube.Do("DELETE", "/api/v1/namespaces/shop", "").Want(200).Header.Get("Warning"); !strings.Contains(got, "may remain") {
		t.Errorf("deleting a namespace warned %q", got)
	}

	f.down.Store(false)
	f.setEndpoints("192.0.2.11")
	f.wantCheck(name, "Passed", "")
	f.kube.Do("GET", "/apis", "").Want(200, "things.example.test")
	f.kube.Do("DELETE", "/api/v1/namespaces/default/services/things", "").Want(200)
	f.wantCheck(name, "ServiceNotFound", "not found")
}

func TestServerCertificateIsVerified(t *testing.T) {
	f := newFixture(t)
	f.MustApply(apiService("things.example.test", "v1", "")) // keeps the injected bundle
	f.wantCheck(name, "Passed", "")
	other := base64.StdEncoding.EncodeToString(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: f.CA.Certificate()}))
	f.MustApply(apiService("things.example.test", "v1", "caBundle: "+other))
	f.kube.Do("GET", things, "").Want(503, "certificate")
	f.wantCheck(name, "FailedDiscoveryCheck", "certificate")
	f.MustApply(apiService("things.example.test", "v1", "insecureSkipTLSVerify: true"))
	f.wantCheck(name, "Passed", "")
}

func TestAPIServiceCannotTakeOverServedGroups(t *testing.T) {
	f := newFixture(t)
	const skip = "insecureSkipTLSVerify: true"
	for _, group := range []string{"apps", "extensions", "rbac.authorization.k8s.io", "authentication.k8s.io", "apiregistration.k8s.io", "skein.dev", "gateway.networking.k8s.io"} {
		f.kube.Do("POST", apiServices, apiService(group, "v9", skip)).Want(422, "reserved")
	}
	if got := f.kube.Do("POST", apiServices, apiService("metrics.k8s.io", "v1beta1", skip)).Want(201).Header.Get("Warning"); !strings.Contains(got, "serves this API itself") {
		t.Errorf("metrics-server's APIService got the warning %q", got)
	}
	f.wantCheck("v1beta1.metrics.k8s.io", "Local", "")
	f.kube.Do("GET", "/apis/metrics.k8s.io/v1beta1", "").Want(200, "PodMetrics")
	f.kube.Do("DELETE", apiServices+"/v1beta1.metrics.k8s.io", "").Want(200)
	f.kube.Do("GET", "/apis/metrics.k8s.io/v1beta1", "").Want(200, "PodMetrics")

	f.MustApply(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: things.things.example.test}, spec: {
  group: things.example.test, scope: Namespaced, names: {kind: Thing, plural: things}, versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}`)
	f.kube.Do("GET", things, "").Want(200, "ThingList")
	f.wantCheck(name, "DefinedLocally", "things.things.example.test")
	if got := f.take(); len(got) > 0 {
		t.Errorf("the server received %s", got[0].URL)
	}
}

func TestOnlyAdministratorsWriteAPIServices(t *testing.T) {
	f := newFixture(t)
	token := f.token("edit")
	manifest := apiService("other.example.test", "v1", "")
	f.Kube(token).Do("POST", apiServices, manifest).Want(403)
	f.Kube(token).Do("PATCH", apiServices+"/"+name, `{"spec": {"service": {"name": "mine"}}}`).Want(403)
	f.Kube(token).Do("DELETE", apiServices+"/"+name, "").Want(403)
	// Earlier releases skipped the kind for every user.
	resp, err := f.Client(f.Server.ClientHandler(), token).Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(manifest + "\n---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}")})
	if err != nil || !strings.Contains(resp.String(), "was skipped") {
		t.Errorf("Apply returned %v, %v; want a warning", resp, err)
	}
	f.kube.Do("GET", apiServices+"/v1.other.example.test", "").Want(404)
}

func TestEmptyNamespace(t *testing.T) {
	f := newFixture(t)
	if err := f.Backend.Aggregated.EmptyNamespace(t.Context(), f.stored(name), "shop"); err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, r := range f.take() {
		got = append(got, r.Method+" "+strings.TrimPrefix(r.URL.Path, aggregated.Path(f.stored(name))))
	}
	if want := []string{"GET ", "GET /namespaces/shop/parts", "DELETE /namespaces/shop/parts/a", "DELETE /namespaces/shop/things"}; !slices.Equal(got, want) {
		t.Errorf("the server received %q, want %q", got, want)
	}
}

func TestAdapterMetrics(t *testing.T) {
	f := newFixture(t)
	client := f.Backend.Aggregated
	metric := autoscalingv2.MetricIdentifier{Name: "Queue", Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"a": "b"}}}
	if _, err := client.ExternalMetric(t.Context(), "shop", metric); err == nil || !strings.Contains(err.Error(), "no APIService") {
		t.Errorf("without an adapter, got the error %v", err)
	}
	f.MustApply(apiService("external.metrics.k8s.io", "v1beta1", "caBundle: "+f.bundle) + "\n---\n" + apiService("custom.metrics.k8s.io", "v1beta1", "caBundle: "+f.bundle))
	f.mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path + "?" + r.URL.RawQuery {
		case "/apis/external.metrics.k8s.io/v1beta1/namespaces/shop/queue?labelSelector=a%3Db":
			fmt.Fprint(w, `{"items": [{"value": "2"}, {"value": "500m"}]}`)
		case "/apis/custom.metrics.k8s.io/v1beta1/namespaces/shop/pods/*/Queue?labelSelector=app%3Dweb&metricLabelSelector=a%3Db":
			fmt.Fprint(w, `{"items": [{"describedObject": {"kind": "Pod", "name": "web-1"}, "value": "1k"}]}`)
		default:
			fmt.Fprint(w, `{"items": []}`)
		}
	})
	if got, err := client.ExternalMetric(t.Context(), "shop", metric); got != 2.5 || err != nil {
		t.Errorf("ExternalMetric returned %v, %v; want 2.5", got, err)
	}
	if got, err := client.PodMetric(t.Context(), "shop", "app=web", metric); got["web-1"] != 1000 || err != nil {
		t.Errorf("PodMetric returned %v, %v; want 1000 for web-1", got, err)
	}
	for name, want := range map[string]string{"other": "no value", "../bank/queue": "URL path"} {
		if _, err := client.ExternalMetric(t.Context(), "shop", autoscalingv2.MetricIdentifier{Name: name}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("metric %s: got the error %v, want one containing %q", name, err, want)
		}
	}
}
