package manifest

import (
	"context"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// survivalTimeout limits how long the check may delay the end of an apply.
const survivalTimeout = 2 * time.Second

// survivalKinds lists the kinds that can stay down with a node. A DaemonSet is meant to.
var survivalKinds = []string{"deployment", "statefulset", "replicaset", "replicationcontroller", "job", "pod", "persistentvolumeclaim"}

// WarnSurvival warns about the applied objects that would not survive the loss of a node. It covers
// only those that Apply has waited for, because the leader examines their Pods.
func (m *Manifest) WarnSurvival(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster) {
	request := &skeinv1.CheckSurvivalRequest{}
	for _, applied := range m.awaited {
		if slices.Contains(survivalKinds, applied.GetObject().GetKind()) {
			request.Objects = append(request.Objects, applied.GetObject())
		}
	}
	if len(request.GetObjects()) == 0 {
		return
	}

	limited, cancel := context.WithTimeout(ctx, survivalTimeout)
	defer cancel()
	response, err := cluster.CheckSurvival(limited, request)
	switch {
	case connect.CodeOf(err) == connect.CodePermissionDenied, ctx.Err() != nil:
		return
	case err != nil: // silence would mean that everything survives
		s.Warn([]string{`could not check whether everything would survive the loss of a node; run "skein doctor failover"`})
		return
	case response.GetSummary() == "":
		return
	}

	s.WarnIfNew(cmdutil.StandingWarning{Text: response.GetSummary(), Hint: response.GetFix()})
}
