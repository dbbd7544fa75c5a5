package inspection

import (
	"context"
	"errors"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// CheckOverlay returns why the nodes cannot give the workloads an overlay, or "".
func (*Server) CheckOverlay(context.Context, string, *release.Overlay, []object.Object) (string, error) {
	return "", errors.ErrUnsupported
}

// OverlayProblem returns why the overlay of a project no longer allows a fair test, or nil.
func (*Server) OverlayProblem(context.Context, string) (*release.Problem, error) {
	return nil, errors.ErrUnsupported
}
