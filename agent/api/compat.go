package api

import (
	"context"
	"strconv"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/internal/protocol/compat"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// exchangeFormats reports this build's format to the client, and refuses a CLI that reports one that is too
// old. "skein version" still works, so that the user can see which CLI to install.
func exchangeFormats(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		info, ok := connect.CallInfoForServerContext(ctx)
		if !ok {
			return next(ctx, spec, stream)
		}
		info.ResponseHeader().Set(compat.Header, strconv.Itoa(compat.Format))

		reported := info.RequestHeader().Get(compat.Header)
		if reported == "" || spec.Procedure == skeinv1connect.ClusterServiceVersionProcedure {
			return next(ctx, spec, stream)
		}

		format, err := strconv.ParseUint(reported, 10, 32)
		if err != nil {
			return backend.BadRequest("the header %s must be a number", compat.Header)
		}
		if err := backend.CheckCLI(uint32(format)); err != nil {
			return err
		}
		return next(ctx, spec, stream)
	}
}
