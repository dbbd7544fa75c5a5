package cli

import (
	"context"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// ConvertVolume succeeds only for the claim "data". Its summary names the requested kind.
func (f *fake) ConvertVolume(_ context.Context, req *skeinv1.ConvertVolumeRequest, stream skeinv1connect.VolumeServiceConvertVolumeServerStream) error {
	if err := stream.Send(&skeinv1.AwaitResponse{Summary: "copying"}); err != nil {
		return err
	}
	if req.GetClaim() != "data" {
		return stream.Send(&skeinv1.AwaitResponse{Done: true, ExitCode: clierr.ExitFailed, Error: "the conversion was canceled"})
	}
	text := "the data is in a directory"
	if req.GetMirrored() {
		text = "the data is in a mirrored volume"
	}
	return stream.Send(&skeinv1.AwaitResponse{Done: true, Line: text})
}
