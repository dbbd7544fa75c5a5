package connect_test

import (
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestReviewAccess(t *testing.T) {
	w := apitest.New(t)
	for _, tt := range []struct{ verb, kind, subresource, needs string }{
		{"get", "pods", "", "view"},
		{"get", "pods", "log", "view"},
		{"create", "pods", "exec", "edit"},
		{"get", "secrets", "", "edit"},
		{"create", "deploy", "", "edit"},
		{"patch", "nodes", "", "admin"},
		{"delete", "storageclass", "", "admin"},
		{"list", "*", "", "edit"},
		{"*", "*", "", "admin"},
	} {
		for _, role := range []backend.Role{backend.RoleMetrics, backend.RoleView, backend.RoleEdit, backend.RoleAdmin} {
			got, err := w.Root.ReviewAccess(t.Context(), &skeinv1.ReviewAccessRequest{Verb: tt.verb, Kind: tt.kind, Subresource: tt.subresource, As: role.String()})
			if err != nil {
				t.Fatal(err)
			}
			if allowed := role >= backend.ParseRole(tt.needs); got.GetNeeds() != tt.needs || got.GetAllowed() != allowed {
				t.Errorf("%s %s/%s as %s: allowed %v, needs %s; want %v, %s", tt.verb, tt.kind, tt.subresource, role, got.GetAllowed(), got.GetNeeds(), allowed, tt.needs)
			}
		}
	}
	for _, req := range []*skeinv1.ReviewAccessRequest{{Verb: "eat", Kind: "pods"}, {Verb: "get", Kind: "podz"}, {As: "nobody"}} {
		if got, err := w.Root.ReviewAccess(t.Context(), req); err == nil {
			t.Errorf("request %v: got %v, want an error", req, got)
		}
	}
}
