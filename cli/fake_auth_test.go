package cli

import (
	"context"

	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ReviewAccess responds as if the caller had the edit role.
func (f *fake) ReviewAccess(_ context.Context, req *skeinv1.ReviewAccessRequest) (*skeinv1.ReviewAccessResponse, error) {
	resp := &skeinv1.ReviewAccessResponse{Name: "token 7f3k9q", Person: "anna", Role: "edit"}
	if req.GetVerb() != "" {
		resp.Needs = "edit"
		resp.Allowed = true
		if resource.LookupKind(req.GetKind()).ClusterScoped || f.currentMode() == "placed-user" {
			resp.Needs = "admin"
			resp.Allowed = false
		}
	}
	return resp, nil
}

// ActivateBindings responds as if one binding were inactive.
func (f *fake) ActivateBindings(_ context.Context, req *skeinv1.ActivateBindingsRequest) (*skeinv1.ActivateBindingsResponse, error) {
	ci := &skeinv1.ObjectRef{Kind: "rolebinding", Namespace: "shop", Name: "ci"}
	switch {
	case req.GetAll():
		return &skeinv1.ActivateBindingsResponse{Activated: []*skeinv1.ObjectRef{ci}}, nil
	case len(req.GetBindings()) > 0:
		return &skeinv1.ActivateBindingsResponse{Activated: req.GetBindings()}, nil
	}
	return &skeinv1.ActivateBindingsResponse{Inactive: []*skeinv1.InactiveBinding{{Binding: ci, Grants: "ClusterRole edit to ServiceAccount shop/ci"}}}, nil
}

// AuditLog returns two entries, unless the request names the user "nobody". The second one has
// control characters in its name.
func (f *fake) AuditLog(_ context.Context, req *skeinv1.AuditLogRequest) (*skeinv1.AuditLogResponse, error) {
	if req.GetUser() == "nobody" {
		return &skeinv1.AuditLogResponse{}, nil
	}
	return &skeinv1.AuditLogResponse{Unreachable: []string{"n3"}, Entries: []string{
		`{"time":"2026-01-02T03:04:05Z","user":"skein:token:7f3k9q","description":"anna","verb":"get","resource":"secrets","namespace":"shop","name":"db","code":200}`,
		`{"time":"2026-01-02T03:04:06Z","user":"bob","impersonator":"root@n1","verb":"delete","resource":"nodes","name":"a\n\u001b[2Jb","code":403}`,
	}}, nil
}
