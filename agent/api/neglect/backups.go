package neglect

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

const (
	// maxBackupAge is for how long a backup without a schedule counts.
	maxBackupAge = 30 * day
	// maxVerifyAge is how often a user should prove that they still have the key.
	maxVerifyAge = 90 * day
	maxNames     = 3
)

// missingBackups finds the claims that no schedule covers. A schedule that fails is a problem instead.
func (f *Finder) missingBackups(ctx context.Context) (notes []Note, _ error) {
	schedules, err := list[cluster.BackupSchedule](f.store(), cluster.KindBackupSchedule)
	if err != nil {
		return nil, err
	}

	missing := map[string][]string{} // by namespace
	for _, row := range f.store().List(object.KindPersistentVolumeClaim, "", "") {
		key := row.Key
		if !f.matters(key.Namespace) || !f.server.Allowed(ctx, authz.OnKey("get", key)) {
			continue
		}

		lacks, err := lacksBackup(f.store(), schedules, key, f.server.Cfg.Now())
		if err != nil {
			return nil, err
		}
		if lacks {
			missing[key.Namespace] = append(missing[key.Namespace], key.Name)
		}
	}

	unsaved := &kind{"have data without a recent backup", scheduleBackups}
	for _, namespace := range slices.Sorted(maps.Keys(missing)) {
		text := fmt.Sprintf("%s has data without a recent backup (%s)", namespace, abbreviate(missing[namespace]))
		notes = append(notes, Note{Topic: Backup, Namespace: namespace, Text: text, Remedy: unsaved.remedy, kind: unsaved})
	}
	return notes, nil
}

// IsUnsaved reports whether a claim has data that neither a schedule nor a recent backup covers.
func IsUnsaved(store *state.Store, claim state.Key, now time.Time) (bool, error) {
	schedules, err := list[cluster.BackupSchedule](store, cluster.KindBackupSchedule)
	if err != nil {
		return false, err
	}
	return lacksBackup(store, schedules, claim, now)
}

func lacksBackup(store *state.Store, schedules []*cluster.BackupSchedule, claim state.Key, now time.Time) (bool, error) {
	covers := func(s *cluster.BackupSchedule) bool {
		return s.Spec.Namespace == "" || s.Spec.Namespace == claim.Namespace
	}
	if slices.ContainsFunc(schedules, covers) {
		return false, nil
	}

	m, err := object.BackupMemberOf(store, claim.Namespace, claim.Name)
	if m == nil || !m.HasData() {
		return false, err
	}
	docker, err := object.DockerProjectOf(store, claim.Namespace)
	isStale := docker != nil && docker.Phase == dockerproject.Returned
	if isStale || err != nil {
		return false, err
	}
	if owner := object.BuiltinController(m.Claim); owner != nil && owner.Kind == object.KindPod {
		return false, nil // it is deleted with its Pod
	}

	plan, _ := object.BackupPlanOf(store, claim.Namespace, claim.Name) // invalid settings create no backup
	scheduled := plan != nil && plan.Schedule != nil
	oldest := now.Add(-maxBackupAge)
	return !scheduled && m.Status.At.Before(oldest) && m.Status.ClusterAt.Before(oldest), nil
}

func abbreviate(names []string) string {
	slices.Sort(names)
	if more := len(names) - maxNames; more > 1 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNames], ", "), more)
	}
	return strings.Join(names, ", ")
}

func (f *Finder) unverifiedBackups(context.Context) (notes []Note, _ error) {
	schedules, err := list[cluster.BackupSchedule](f.store(), cluster.KindBackupSchedule)
	for _, s := range schedules {
		since := s.Status.Verified
		if since.IsZero() {
			since = s.CreationTimestamp
		}
		age := f.server.Cfg.Now().Sub(since.Time)
		if s.Status.LastBackup == "" || age < maxVerifyAge {
			continue
		}

		text := fmt.Sprintf("no backup of schedule %s has been verified with its key for %s", s.Name, duration.HumanDuration(age))
		notes = append(notes, Note{Topic: Verify, Text: text, Remedy: `run "skein backup verify" with your copy of the key`})
	}
	return notes, err
}
