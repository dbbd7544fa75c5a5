package connect

import (
	"context"
	"errors"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/manifest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ExplainFields describes the fields of a kind.
func (x *explainHandler) ExplainFields(ctx context.Context, req *skeinv1.ExplainFieldsRequest) (*skeinv1.TextResponse, error) {
	text, found, err := x.explainCustomFields(req)
	if !found {
		labels := strings.Split(req.GetPath(), ".")
		kind, lookupErr := x.LookupAnyKind(labels[0])
		if lookupErr != nil {
			return nil, lookupErr
		}
		text, err = manifest.ExplainFields(kind, labels[1:], req.GetRecursive())
	}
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
