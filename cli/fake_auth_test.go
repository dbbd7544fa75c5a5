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
		resp.Needs, resp.Allowed = "edit", true
		if resource.LookupKind(req.GetKind()).ClusterScoped {
			resp.Needs, resp.Allowed = "admin", false
		}
	}
	return resp, nil
}
