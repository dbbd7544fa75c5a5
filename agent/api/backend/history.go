package backend

import (
	"context"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// History is this node's archive of logs and Events.
type History interface {
	// AppendReplicas stores lines that another node recorded.
	AppendReplicas(ctx context.Context, node string, blocks []*skeinv1.HistoryBlock) error
	// Read calls the function each for the selected lines, in order of time. It ignores req.Grep.
	Read(ctx context.Context, req *skeinv1.ReadHistoryRequest, each func(*skeinv1.LogsResponse) error) error
}
