package clusterbackups

import (
	"context"
	"fmt"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/dnszone"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A backup includes the backup schedules, notification targets and DNS zones, and a restore creates
// them paused. The restore may be a rehearsal, which must not add backups to the original cluster's
// destination, send its heartbeats or take its visitors. The credentials of targets and zones are in
// Secrets, which are restored like any other.

// currentSettings returns the schedules, targets and zones, without their status. As with the values of a
// Secret, the keys of a schedule are decrypted.
func (s *Server) currentSettings() (out objects, _ error) {
	schedules, err := listOf[cluster.BackupSchedule](s, cluster.KindBackupSchedule, "")
	if err != nil {
		return nil, err
	}
	for _, b := range schedules {
		if len(b.Spec.SealedKeys) > 0 {
			if b.Spec.SealedKeys, err = s.Cfg.Sealer.Unseal(b.Spec.SealedKeys, sealPurpose(b.Name)); err != nil {
				return nil, fmt.Errorf("decrypt the keys of backup schedule %s: %w", b.Name, err)
			}
		}
		out = append(out, &cluster.BackupSchedule{ObjectMeta: metav1.ObjectMeta{Name: b.Name, UID: b.UID}, Spec: b.Spec})
	}
	for _, z := range zones.List(s.Cfg.Consensus.Store()) {
		if !z.Spec.Deleting {
			out = append(out, &dnszone.DNSZone{ObjectMeta: metav1.ObjectMeta{Name: z.Name, UID: z.UID}, Spec: z.Spec})
		}
	}
	targets, err := listOf[cluster.NotificationTarget](s, cluster.KindNotificationTarget, "")
	for _, t := range targets {
		out = append(out, &cluster.NotificationTarget{ObjectMeta: metav1.ObjectMeta{Name: t.Name, UID: t.UID}, Spec: t.Spec})
	}
	return out, err
}

func (s *Server) newMeta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Name: name, UID: types.UID(s.Cfg.UID()), CreationTimestamp: metav1.NewTime(s.Cfg.Now().Truncate(time.Second))}
}

// restoreSettings creates the settings that do not exist, and reports the paused ones.
// It never changes an existing one, because that could pause the backups of a running cluster.
func (r *restore) restoreSettings(ctx context.Context) error {
	for _, b := range all[*cluster.BackupSchedule](r.objects) {
		if r.Cfg.Sealer == nil {
			return store.ErrNoSealer
		}
		next := &cluster.BackupSchedule{ObjectMeta: r.newMeta(b.Name), Spec: b.Spec}
		sealed, err := r.Cfg.Sealer.Seal(b.Spec.SealedKeys, sealPurpose(b.Name))
		if err != nil {
			return err
		}
		next.Spec.SealedKeys = sealed
		next.Spec.Paused = true
		stored, err := r.createSetting(ctx, next, "backup schedule", "skein backup create --schedule")
		if err != nil {
			return err
		}
		if b, ok := stored.(*cluster.BackupSchedule); ok && b.Spec.Paused {
			r.out.PausedSchedules = append(r.out.PausedSchedules, b.Name)
		}
	}
	for _, t := range all[*cluster.NotificationTarget](r.objects) {
		next := &cluster.NotificationTarget{ObjectMeta: r.newMeta(t.Name), Spec: t.Spec}
		next.Spec.Paused = true
		stored, err := r.createSetting(ctx, next, "notification target", "skein notify add")
		if err != nil {
			return err
		}
		if t, ok := stored.(*cluster.NotificationTarget); ok && t.Spec.Paused {
			r.out.PausedTargets = append(r.out.PausedTargets, t.Name)
		}
	}
	return r.restoreZones(ctx)
}

func (r *restore) restoreZones(ctx context.Context) error {
	for _, z := range all[*dnszone.DNSZone](r.objects) {
		next := &dnszone.DNSZone{ObjectMeta: r.newMeta(z.Name), Spec: z.Spec}
		next.Spec.Paused = !z.Spec.CertificatesOnly // challenges of two clusters do not conflict
		next.Spec.TakeOver = 0
		stored, err := r.createSetting(ctx, next, "DNS zone", "skein dns add")
		if err != nil {
			return err
		}
		if z, ok := stored.(*dnszone.DNSZone); ok && z.Spec.Paused {
			r.out.PausedZones = append(r.out.PausedZones, z.Name)
		}
	}
	return nil
}

// createSetting creates obj unless it exists, and returns what the cluster then has, which may be nil.
func (r *restore) createSetting(ctx context.Context, obj object.Object, noun, command string) (object.Object, error) {
	if row, exists := r.Cfg.Consensus.Store().Get(object.KeyOf(obj)); exists {
		return object.DecodeAny(row)
	}
	_, err := r.Store.Change(ctx, r.Writer(ctx).From(store.FromRestore), store.Options{DryRun: r.dryRun}, store.Creation(obj))
	return obj, err
}

// ResumeBackupSchedule implements ClusterBackupService.
func (h *handler) ResumeBackupSchedule(ctx context.Context, req *skeinv1.ResumeBackupScheduleRequest) (*skeinv1.ResumeBackupScheduleResponse, error) {
	if namespace, ok := cluster.ParseVolumeSchedulesName(req.GetName()); ok {
		return h.resumeVolumeBackups(ctx, namespace)
	}
	if namespace, ok := strings.CutPrefix(req.GetName(), cluster.UpdateSchedulePrefix); ok {
		return h.resumeUpdates(ctx, namespace)
	}

	out := &skeinv1.ResumeBackupScheduleResponse{}
	key := state.Key{Kind: cluster.KindBackupSchedule, Name: req.GetName()}
	_, err := h.Store.Change(ctx, h.Writer(ctx), store.Options{}, store.Change{Key: key, Edit: func(live object.Object) (object.Object, error) {
		b, exists := live.(*cluster.BackupSchedule)
		if !exists {
			return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, `list the schedules with "skein backup schedules"`, "backup schedule %.80q not found", req.GetName())
		}

		out.Resumed = b.Spec.Paused
		if b.Spec.Paused {
			b.ObjectMeta = h.newMeta(b.Name)
			b.Spec.Paused = false // the first backup is due now, and not overdue
		}
		return b, nil
	}})
	if err != nil {
		return nil, err
	}
	return out, nil
}
