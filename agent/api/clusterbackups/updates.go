package clusterbackups

import (
	"context"
	"fmt"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// pauseUpdates pauses the automatic updates of the restored projects, and returns their namespaces. It
// must precede the objects. It also applies to the cluster's own backups, because an update may be the
// reason for the restore.
func (r *restore) pauseUpdates(ctx context.Context) (namespaces []string, _ error) {
	for _, obj := range r.objects {
		if key := object.KeyOf(obj); key.Kind == object.KindConfigMap && key.Name == autoupdate.ObjectName {
			namespaces = append(namespaces, key.Namespace)
		}
	}
	if len(namespaces) == 0 {
		return nil, nil
	}

	return namespaces, r.editOrigin(ctx, r.Writer(ctx).From(store.FromRestore), r.dryRun, func(origin *cluster.Origin) {
		all := slices.Concat(origin.PausedUpdates, namespaces)
		slices.Sort(all)
		origin.PausedUpdates = slices.Compact(all)
	})
}

func (s *Server) resumeUpdates(ctx context.Context, namespace string) (*skeinv1.ResumeBackupScheduleResponse, error) {
	resumed := false
	err := s.editOrigin(ctx, s.Writer(ctx), false, func(origin *cluster.Origin) {
		resumed = slices.Contains(origin.PausedUpdates, namespace)
		origin.PausedUpdates = slices.DeleteFunc(origin.PausedUpdates, func(name string) bool { return name == namespace })
	})
	if err != nil {
		return nil, err
	}

	if _, exists := s.Cfg.Consensus.Store().Get(object.UpdatesKey(namespace)); !exists && !resumed {
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `run "skein status" to list what is paused`,
			"namespace %.80q has no automatic updates", namespace)
	}
	return &skeinv1.ResumeBackupScheduleResponse{Resumed: resumed}, nil
}

func updateScheduleNames(namespaces []string) (names []string) {
	for _, namespace := range namespaces {
		names = append(names, cluster.UpdateSchedulePrefix+namespace)
	}
	return names
}

func pausedUpdatesText(namespace string) string {
	return fmt.Sprintf("the automatic updates of project %s are paused after a restore (run %q)", namespace, cluster.ResumeUpdatesCommand(namespace))
}
