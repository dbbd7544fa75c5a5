package clusterbackups

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"connectrpc.com/connect/v2"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/object/storage/backup"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// editOrigin changes the cluster's Origin. It creates none that is empty. change may be called more
// than once.
func (s *Server) editOrigin(ctx context.Context, by store.Writer, dryRun bool, change func(*cluster.Origin)) error {
	edit := func(live object.Object) (object.Object, error) {
		origin, exists := live.(*cluster.Origin)
		if !exists {
			origin = &cluster.Origin{ObjectMeta: s.newMeta(cluster.OriginName)}
		}
		change(origin)
		if !exists && len(origin.Ancestors)+len(origin.Destinations)+len(origin.PausedUpdates) == 0 {
			return nil, nil
		}
		return origin, nil
	}
	_, err := s.Store.Change(ctx, by, store.Options{DryRun: dryRun}, store.Change{Key: object.OriginKey(), Edit: edit})
	return err
}

// restoredFrom returns the clusters that this one succeeds, for a backup of a namespace or of all.
func (s *Server) restoredFrom(namespace string) ([]string, error) {
	origin, _, err := object.OriginOf(s.Cfg.Consensus.Store())
	if err != nil {
		return nil, err
	}
	return origin.RestoredFrom(namespace), nil
}

// recordAncestors records that this cluster succeeds the backup's cluster and its ancestors. After
// the restore of one namespace, that holds only for the backups of that namespace: a backup of the
// whole cluster may lack all others. A copy succeeds nothing.
func (r *restore) recordAncestors(ctx context.Context) error {
	ids := append(slices.Clone(r.req.GetRestoredFrom()), r.req.GetClusterId())
	ids = slices.DeleteFunc(ids, func(id string) bool { return id == "" || id == r.Cfg.Cluster.ID })
	if len(ids) == 0 || r.isCopy() {
		return nil
	}

	namespace := cmp.Or(r.req.GetNamespace(), r.req.GetBackupNamespace())
	return r.editOrigin(ctx, r.Writer(ctx).From(store.FromRestore), false, func(origin *cluster.Origin) {
		for _, id := range ids {
			origin.AddAncestor(id, namespace)
		}
	})
}

// isOwnBackup reports whether this cluster created the backup. Backups of 0.4.0 and earlier lack the
// cluster's ID. A restore gives namespaces new UIDs and volumes new names, so only the original has the
// saved ones.
func (r *restore) isOwnBackup() bool {
	if id := r.req.GetClusterId(); id != "" {
		return id == r.Cfg.Cluster.ID
	}
	rows := r.Cfg.Consensus.Store()
	return slices.ContainsFunc(r.objects, func(obj object.Object) bool {
		switch obj := obj.(type) {
		case *corev1.Namespace:
			row, ok := rows.Get(object.KeyOf(obj))
			return ok && row.UID == string(obj.UID)
		case *corev1.PersistentVolumeClaim:
			_, ok := rows.Get(state.Key{Kind: object.KindPersistentVolume, Name: obj.Spec.VolumeName})
			return ok && storage.Provisioned(obj.Spec.VolumeName)
		}
		return false
	})
}

// backupSettings returns the annotations that may configure volume backups, by namespace.
func (list objects) backupSettings() map[string][]map[string]string {
	sets := map[string][]map[string]string{}
	add := func(namespace string, annotations map[string]string) {
		sets[namespace] = append(sets[namespace], annotations)
	}
	for _, obj := range list {
		switch obj := obj.(type) {
		case *corev1.Namespace:
			add(obj.Name, obj.Annotations)
		case *corev1.PersistentVolumeClaim:
			add(obj.Namespace, obj.Annotations)
		case *appsv1.StatefulSet:
			for i := range obj.Spec.VolumeClaimTemplates {
				add(obj.Namespace, obj.Spec.VolumeClaimTemplates[i].Annotations)
			}
		}
		if template, ok := object.PodTemplateOf(obj); ok {
			for _, v := range template.Spec.Volumes {
				if v.Ephemeral != nil && v.Ephemeral.VolumeClaimTemplate != nil {
					add(obj.GetNamespace(), v.Ephemeral.VolumeClaimTemplate.Annotations)
				}
			}
		}
	}
	return sets
}

// scheduledDestinations returns the destinations of volume backups that the restored objects name,
// for each namespace that will have a schedule.
func (r *restore) scheduledDestinations() (map[string][]string, error) {
	destinations := map[string][]string{}
	for namespace, sets := range r.objects.backupSettings() {
		scheduled := slices.ContainsFunc(sets, backup.HasSchedule)
		if row, exists := r.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindNamespace, Name: namespace}); exists {
			live, err := object.Meta(row)
			if err != nil {
				return nil, err
			}
			scheduled = scheduled || backup.HasSchedule(live.GetAnnotations())
		}
		if urls := backup.Destinations(sets...); scheduled && len(urls) > 0 {
			destinations[namespace] = urls
		}
	}
	return destinations, nil
}

// pauseVolumeBackups pauses the volume backups that the objects of another cluster configure. It
// must precede the objects. It returns the namespaces whose backups are paused. The schedules of a copy
// are set to "never" instead.
func (r *restore) pauseVolumeBackups(ctx context.Context) (paused []string, err error) {
	if r.ownBackup || r.isCopy() {
		return nil, nil
	}
	destinations, err := r.scheduledDestinations()
	if err != nil || len(destinations) == 0 {
		return nil, err
	}
	namespaces := slices.Sorted(maps.Keys(destinations))

	err = r.editOrigin(ctx, r.Writer(ctx).From(store.FromRestore), r.dryRun, func(origin *cluster.Origin) {
		paused = nil
		for _, namespace := range namespaces {
			for _, url := range destinations[namespace] {
				if origin.Pause(namespace, url) {
					paused = append(paused, namespace)
				}
			}
		}
	})
	return slices.Compact(paused), err
}

// pauseAndReport calls pauseUpdates and pauseVolumeBackups, and adds the results to the response.
func (r *restore) pauseAndReport(ctx context.Context) error {
	projects, err := r.pauseUpdates(ctx)
	if err != nil {
		return err
	}
	r.out.PausedSchedules = append(r.out.PausedSchedules, updateScheduleNames(projects)...)

	paused, err := r.pauseVolumeBackups(ctx)
	for _, namespace := range paused {
		r.out.PausedSchedules = append(r.out.PausedSchedules, cluster.VolumeSchedulesName(namespace))
	}
	return err
}

// pausedInNamespaces returns the names under which the paused volume backups and updates are resumed.
func (s *Server) pausedInNamespaces() ([]string, error) {
	origin, _, err := object.OriginOf(s.Cfg.Consensus.Store())
	if err != nil {
		return nil, err
	}
	var names []string
	for _, namespace := range origin.PausedNamespaces() {
		names = append(names, cluster.VolumeSchedulesName(namespace))
	}
	return append(names, updateScheduleNames(origin.PausedUpdates)...), nil
}

func (s *Server) resumeVolumeBackups(ctx context.Context, namespace string) (*skeinv1.ResumeBackupScheduleResponse, error) {
	var found, resumed bool
	err := s.editOrigin(ctx, s.Writer(ctx), false, func(origin *cluster.Origin) { found, resumed = origin.Resume(namespace) })
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `run "skein status" to list what is paused`,
			"no restore has paused the volume backups of namespace %.80q", namespace)
	}
	return &skeinv1.ResumeBackupScheduleResponse{Resumed: resumed}, nil
}
