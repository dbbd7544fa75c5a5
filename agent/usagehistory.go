package agent

import (
	"context"
	"path/filepath"
	"strings"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/usagehistory"
	"github.com/skein-dev/skein/consensus/state"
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
				owners[pod.UID] = pod.UID
				for _, index := range pod.Index {
					if controller, ok := strings.CutPrefix(index, object.OwnerIndex("")); ok {
						owners[pod.UID] = controller
					}
				}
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
