package connect

import (
	"context"
	"errors"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/manifest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ExplainFields describes the fields of a kind.
func (x *explainHandler) ExplainFields(ctx context.Context, req *skeinv1.ExplainFieldsRequest) (*skeinv1.TextResponse, error) {
	kindName, fieldPath, hasPath := strings.Cut(req.GetPath(), ".")
	kind, err := backend.LookupKind(kindName)
	if err != nil {
		return nil, err
	}
	var path []string
	if hasPath {
		path = strings.Split(fieldPath, ".")
	}
	text, err := manifest.ExplainFields(kind, path, req.GetRecursive())
	var unknown *manifest.UnknownFieldError
	if errors.As(err, &unknown) {
		hint := ""
		if unknown.Near != "" {
			hint = "did you mean " + unknown.Near + "?"
		}
		return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, hint, "%v", err)
	}
	return &skeinv1.TextResponse{Text: text}, err
}
