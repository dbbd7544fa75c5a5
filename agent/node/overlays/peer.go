package overlays

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/text/printable"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/overlayfs"
)

// checkTimeout leaves time for a disk to spin up.
const checkTimeout = time.Minute

// CheckOverlay implements that method of OverlayPeerService, without authorization.
func (m *Manager) CheckOverlay(ctx context.Context, req *skeinv1.CheckOverlayRequest) (*skeinv1.CheckOverlayResponse, error) {
	if m.Store == nil {
		return &skeinv1.CheckOverlayResponse{Refusal: describe(ErrUnsupported)}, nil
	}

	check := volume.OverlayCheck{HostPaths: req.GetHostPaths(), Volumes: req.GetVolumes()}
	members := object.LabelIndex(release.LabelProject, req.GetNamespace())
	for _, row := range m.replica.Store().List(object.KindPod, req.GetNamespace(), members) {
		check.Pods = append(check.Pods, row.UID)
	}

	result := make(chan error, 1)
	go func() { result <- m.Store.CheckOverlay(ctx, check) }() // not awaited, because a network file system may hang
	select {
	case err := <-result:
		return &skeinv1.CheckOverlayResponse{Refusal: describe(err)}, nil
	case <-time.After(checkTimeout):
		return &skeinv1.CheckOverlayResponse{Refusal: "the project's storage does not respond"}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// OverlayProblem implements that method of OverlayPeerService, without authorization.
func (m *Manager) OverlayProblem(_ context.Context, req *skeinv1.OverlayProblemRequest) (*skeinv1.OverlayProblemResponse, error) {
	problem := ErrUnsupported
	if m.Store != nil {
		problem = m.Store.OverlayProblem(req.GetId())
	}
	return &skeinv1.OverlayProblemResponse{Problem: describe(problem), NoRoom: errors.Is(problem, overlayfs.ErrNoRoom)}, nil
}

// describe returns "" for nil. The names of files and processes may contain any bytes.
func describe(err error) string {
	if err == nil {
		return ""
	}
	return printable.Escape(strings.ToValidUTF8(err.Error(), "?"))
}
