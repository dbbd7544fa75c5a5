package webhook_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
)

// A fixture is an API server and a webhook server. All connections that the former opens lead to
// the latter.
type fixture struct {
	*apitest.World
	kube   *apitest.KubeClient
	server *httptest.Server
	mux    *http.ServeMux
	bundle []byte

	mu       sync.Mutex
	requests []*admissionv1.AdmissionRequest
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	f := &fixture{World: apitest.New(t), mux: http.NewServeMux()}
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour),
		DNSNames: []string{"hook.default.svc"}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	f.bundle = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	f.server = httptest.NewUnstartedServer(f.mux)
	f.server.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}, MinVersion: tls.VersionTLS13}
	f.server.StartTLS()
	t.Cleanup(f.server.Close)
	f.Backend.Cfg.DialOutward = f.dial
	f.kube = f.Kube("")
	return f
}

func (f *fixture) dial(ctx context.Context, network, _ string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, f.server.Listener.Addr().String())
}

type answer func(*admissionv1.AdmissionRequest) admissionv1.AdmissionResponse

func allow(*admissionv1.AdmissionRequest) admissionv1.AdmissionResponse {
	return admissionv1.AdmissionResponse{Allowed: true, Warnings: []string{"careful"}}
}

func deny(*admissionv1.AdmissionRequest) admissionv1.AdmissionResponse {
	return admissionv1.AdmissionResponse{Result: &metav1.Status{Message: "not today", Code: http.StatusForbidden}}
}

func patch(operations string) answer {
	return func(*admissionv1.AdmissionRequest) admissionv1.AdmissionResponse {
		return admissionv1.AdmissionResponse{Allowed: true, Patch: []byte(operations), PatchType: new(admissionv1.PatchTypeJSONPatch)}
	}
}

func (f *fixture) reviewer(respond answer) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var review admissionv1.AdmissionReview
		if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
			f.T.Error(err)
			return
		}
		f.mu.Lock()
		f.requests = append(f.requests, review.Request)
		f.mu.Unlock()
		review.Response = new(respond(review.Request))
		review.Response.UID = review.Request.UID
		review.Request = nil
		_ = json.NewEncoder(w).Encode(review)
	}
}

// take returns the requests that webhooks have received since the last call.
func (f *fixture) take() (out []*admissionv1.AdmissionRequest) {
	f.mu.Lock()
	defer f.mu.Unlock()
	out = f.requests
	f.requests = nil
	return out
}

// configuration returns a manifest. kind is Mutating or Validating, and more holds further fields.
func configuration(kind, name, clientConfig, resources, more string) string {
	return fmt.Sprintf(`{apiVersion: admissionregistration.k8s.io/v1, kind: %sWebhookConfiguration, metadata: {name: %s}, webhooks: [{
  name: %[2]s.example.test, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {%s},
  rules: [{operations: ["*"], apiGroups: ["*"], apiVersions: [v1], resources: [%s]}], %s}]}`, kind, name, clientConfig, resources, more)
}

func (f *fixture) caBundle() string {
	return "caBundle: " + base64.StdEncoding.EncodeToString(f.bundle)
}

func (f *fixture) registerHandler(kind, name, resources, more string, h http.HandlerFunc) {
	f.T.Helper()
	f.mux.Handle("/"+name, h)
	f.MustApply(configuration(kind, name, fmt.Sprintf("url: %q, %s", f.server.URL+"/"+name, f.caBundle()), resources, more))
}

func (f *fixture) register(kind, name, resources, more string, respond answer) {
	f.T.Helper()
	f.registerHandler(kind, name, resources, more, f.reviewer(respond))
}

const service = `{apiVersion: v1, kind: Service, metadata: {name: hook}, spec: {selector: {app: hook}, ports: [{port: 443}]}}`

// addEndpoints gives the Service "hook" one ready endpoint on each node.
func (f *fixture) addEndpoints(nodes ...string) {
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Namespace: "default", Name: "hook", UID: "slice", Labels: map[string]string{discoveryv1.LabelServiceName: "hook"}},
		AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Port: new(int32(8443)), Protocol: new(corev1.ProtocolTCP)}},
	}
	for i, node := range nodes {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{fmt.Sprint("192.0.2.", 10+i)}, NodeName: &node})
	}
	f.Put(slice)
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got the error %v, want one containing %q", err, text)
	}
}
