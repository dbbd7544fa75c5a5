package diagnose

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/observe/updatestatus"
)

// addKills notes the containers with data that skein has killed for its own purposes, until their
// Events expire.
func (dg *Diagnoser) addKills(ctx context.Context, o *Overview) error {
	for _, row := range dg.Cfg.Consensus.Store().List(object.KindEvent, "", core.IndexStopTimedOut) {
		namespace := row.Key.Namespace
		selected := slices.Contains(o.Namespaces, namespace) && dg.Allowed(ctx, authz.OnKey("get", row.Key))
		if len(o.Namespaces) > 0 && !selected {
			continue
		}

		event, err := object.Shared[corev1.Event](row)
		if err != nil {
			return err
		}
		at := event.LastTimestamp.UTC().Format("15:04 UTC")
		note := fmt.Sprintf("pod %s/%s did not stop in time at %s: %s", namespace, event.InvolvedObject.Name, at, event.Message)
		o.Notes = append(o.Notes, updatestatus.Printable(note))
	}
	return nil
}
