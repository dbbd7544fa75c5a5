package connect

import (
	"context"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/store"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// plannedCopy returns the copy that a dry run assumes, if any. The result of that run reveals the
// source's ports and host names, so the caller must be allowed to see them.
func (c *ClusterHandler) plannedCopy(ctx context.Context, req *skeinv1.ApplyRequest) (store.PlannedCopy, error) {
	source := req.GetCopyOf()
	if source == "" || !req.GetDryRun() {
		return store.PlannedCopy{}, nil
	}

	err := c.Authorize(ctx, authz.Action("list", "", "services").In(source, ""))

	return store.PlannedCopy{Project: req.GetNamespace(), Source: source}, err
}
