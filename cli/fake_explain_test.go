package cli

import (
	"context"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Explain knows why of all but one.
func (f *fake) Explain(_ context.Context, req *skeinv1.ExplainRequest) (*skeinv1.TextResponse, error) {
	ref := req.GetObject()
	if ref.GetName() == "nobody" {
		return nil, refuse(connect.CodeNotFound, clierr.ExitFailed, "", "%s %q not found", ref.GetKind(), ref.GetName())
	}
	if req.GetJson() {
		return &skeinv1.TextResponse{Json: []byte(`{"object":"` + ref.GetKind() + "/" + ref.GetName() + `"}`)}, nil
	}
	return &skeinv1.TextResponse{Text: ref.GetKind() + "/" + ref.GetName() + " is as it is\x1b[2J\n", AgeMs: 61000}, nil
}

// ExplainFields knows no field but "spec".
func (f *fake) ExplainFields(_ context.Context, req *skeinv1.ExplainFieldsRequest) (*skeinv1.TextResponse, error) {
	if strings.HasSuffix(req.GetPath(), ".spce") {
		return nil, refuse(connect.CodeInvalidArgument, clierr.ExitUsage, "did you mean spec?", "there is no field %s", req.GetPath())
	}
	return &skeinv1.TextResponse{Text: "KIND: " + req.GetPath() + "\n"}, nil
}
