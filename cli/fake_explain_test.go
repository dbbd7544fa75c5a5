package cli

import (
	"context"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Explain explains any object except one named "ghost".
func (f *fake) Explain(_ context.Context, req *skeinv1.ExplainRequest) (*skeinv1.TextResponse, error) {
	ref := req.GetObject()
	if ref.GetName() == "ghost" {
		return nil, apiError(connect.CodeNotFound, clierr.ExitFailed, "", "%s %q not found", ref.GetKind(), ref.GetName())
	}
	if req.GetJson() {
		return &skeinv1.TextResponse{Json: []byte(`{"object":"` + ref.GetKind() + "/" + ref.GetName() + `"}`)}, nil
	}
	return &skeinv1.TextResponse{Text: ref.GetKind() + "/" + ref.GetName() + " is fine\x1b[2J\n", AgeMs: 61000}, nil
}

// ExplainFields accepts any path except one that ends in the typo "spce".
func (f *fake) ExplainFields(_ context.Context, req *skeinv1.ExplainFieldsRequest) (*skeinv1.TextResponse, error) {
	if strings.HasSuffix(req.GetPath(), ".spce") {
		return nil, apiError(connect.CodeInvalidArgument, clierr.ExitUsage, "did you mean spec?", "field %s not found", req.GetPath())
	}
	return &skeinv1.TextResponse{Text: "KIND: " + req.GetPath() + "\n"}, nil
}
