package agent

import (
	"context"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/observe/usagehistory"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/usageseries"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// usageHistory returns a recorder of this node's usage. Its state is on disk, so a recorder that
// does not run can read what another records.
func (a *Agent) usageHistory() *usagehistory.Recorder {
	return usagehistory.New(usagehistory.Config{
		Dir: filepath.Join(a.cfg.DataDir, "usage"), Routes: a.routerStats, Now: a.cfg.Host.Now, Logger: a.log,
		Samples: func(ctx context.Context, pods ...string) ([]*skeinv1.ContainerSample, error) {
			return a.node.Samples(ctx, pods...)
		},
		Owners: func() map[string]string {
			owners := map[string]string{}
			for _, pod := range a.replica.Store().List(object.KindPod, "", object.NodeIndex(a.cfg.Name)) {
				owners[pod.UID] = usageOwner(pod)
			}
			return owners
		},
		Service: func(namespace, name string) string {
			if row, ok := a.replica.Store().Get(state.Key{Kind: object.KindService, Namespace: namespace, Name: name}); ok {
				return row.UID
			}
			return ""
		},
	})
}

// usageOwner returns the owner under which a Pod's usage is recorded.
func usageOwner(row *state.Row) string {
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		return ""
	}
	switch owner := object.BuiltinController(pod); {
	case owner == nil:
		return row.UID
	case owner.Kind == object.KindRevision:
		return usageseries.RevisionOwner(row.Key.Namespace, owner.Name)
	default:
		return string(owner.UID)
	}
}
