package api_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// sendAs sends a request with a token and returns the body of its successful response.
func sendAs(w *apitest.World, token, request, body string) string {
	w.T.Helper()
	method, path, _ := strings.Cut(request, " ")
	r := httptest.NewRequestWithContext(w.T.Context(), method, path, strings.NewReader(body))
	resp := httptest.NewRecorder()
	r.Header.Set("Authorization", "Bearer "+token)
	r.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		r.Header.Set("Content-Type", "application/merge-patch+json")
	}

	w.Server.ClientHandler().ServeHTTP(resp, r)
	if resp.Code >= http.StatusMultipleChoices {
		w.T.Fatalf("%s: %d %s", request, resp.Code, resp.Body)
	}
	return resp.Body.String()
}

func TestKubeletFormOfAPage(t *testing.T) {
	w := apitest.New(t)
	w.Server.AddPage(api.Page{Path: "/metrics", Proxied: true, Handler: textHandler("all"), Kubelet: textHandler("kubelet")})
	admin := createToken(w, "admin").GetToken()
	sendAs(w, admin, "POST /api/v1/namespaces/default/serviceaccounts", `{"metadata": {"name": "scraper"}}`)
	sendAs(w, admin, "POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings", `{"metadata": {"name": "scraper"},
		"roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "system:monitoring"},
		"subjects": [{"kind": "ServiceAccount", "namespace": "default", "name": "scraper"}]}`)
	var issued struct{ Status struct{ Token string } }
	if err := json.Unmarshal([]byte(sendAs(w, admin, "POST /api/v1/namespaces/default/serviceaccounts/scraper/token", `{"spec": {}}`)), &issued); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ name, token, path, want string }{
		{"metrics token", createToken(w, "metrics").GetToken(), "/metrics", "all"},
		{"ServiceAccount", issued.Status.Token, "/metrics", "kubelet"},
		{"node proxy", admin, "/api/v1/nodes/n1/proxy/metrics", "kubelet"},
	} {
		if got := sendAs(w, tt.token, "GET "+tt.path, ""); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

func TestKubeletVersionIsOnlyInTheView(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2", UID: "n2"}, Status: corev1.NodeStatus{NodeInfo: corev1.NodeSystemInfo{KubeletVersion: "0.3.0"}}})
	admin := createToken(w, "admin").GetToken()
	for _, path := range []string{"/api/v1/nodes/n2", "/api/v1/nodes/n2/status"} {
		got := sendAs(w, admin, "PATCH "+path, `{"metadata": {"labels": {"a": "b"}}, "status": {"conditions": [{"type": "Custom", "status": "True"}]}}`)
		if !strings.Contains(got, `.0+skein.0.3.0"`) {
			t.Errorf("%s has no comparable kubelet version: %s", path, got)
		}
		row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindNode, Name: "n2"})
		if n, err := object.Decode[corev1.Node](row); err != nil || n.Status.NodeInfo.KubeletVersion != "0.3.0" {
			t.Errorf("after a write to %s, the stored node is %s (%v), want the agent's version", path, row.Body, err)
		}
	}
}
