package api_test

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/internal/protocol/apiservers"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestServersAreListedOnlyToUsers(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n7", UID: "n7", Annotations: map[string]string{
		object.AnnotationAdvertise: "10.0.0.7:7373", apiservers.Annotation: "n7.example.com:7373",
	}}})
	w.Put(&dnszone.DNSZone{ObjectMeta: metav1.ObjectMeta{Name: "example.com", UID: "a"}, Spec: dnszone.Spec{APIName: "api.example.com"}})
	w.Put(&dnszone.DNSZone{ObjectMeta: metav1.ObjectMeta{Name: "example.org", UID: "b"}, Spec: dnszone.Spec{APIName: "api.example.org", Paused: true}})
	list := func(token, header string) []string {
		r := httptest.NewRequest(http.MethodPost, skeinv1connect.ClusterServiceVersionProcedure, strings.NewReader("{}"))
		r.Header.Set("Content-Type", "application/json")
		r.Header.Set("Authorization", "Bearer "+token)
		r.Header.Set(apiservers.HeaderList, "true")
		out := httptest.NewRecorder()
		w.Server.ClientHandler().ServeHTTP(out, r)
		return out.Header().Values(header)
	}
	for _, role := range []string{"metrics", "view", "admin"} {
		if got := list(createToken(w, role).GetToken(), apiservers.HeaderNode); len(got) < 2 || got[0] != "n7.example.com:7373" || !slices.Contains(got, "10.0.0.7:7373") {
			t.Errorf("the role %s got the servers %q, want both addresses of n7 with the annotated one first", role, got)
		}
	}
	if got, want := list(createToken(w, "view").GetToken(), apiservers.HeaderShared), []string{"api.example.com:7373"}; !slices.Equal(got, want) {
		t.Errorf("got the shared servers %q, want %q", got, want)
	}
	for _, token := range []string{"", "wrong", createToken(w, "").GetToken()} {
		if got := list(token, apiservers.HeaderNode); got != nil {
			t.Errorf("a caller without a user token got the servers %q", got)
		}
	}
}
