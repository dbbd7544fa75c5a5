package backend

import (
	"context"

	"github.com/skein-dev/skein/agent/leader/releases"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Releases records and undoes releases while this agent is the leader.
type Releases interface {
	RecordRelease(ctx context.Context, user string, req *skeinv1.RecordReleaseRequest) (*skeinv1.RecordReleaseResponse, error)
	UndoRelease(ctx context.Context, req releases.UndoRequest) (*skeinv1.UndoPlan, error)
}
