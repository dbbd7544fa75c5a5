package clusterbackups_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/volumes"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func (w *world) schedule(name string) *cluster.BackupSchedule {
	b, err := object.Decode[cluster.BackupSchedule](w.row(cluster.KindBackupSchedule, "", name))
	if err != nil {
		w.T.Fatal(err)
	}
	return b
}

func (w *world) notifications() skeinv1connect.NotificationServiceClient {
	return skeinv1connect.NewNotificationServiceClient(w.Dial(w.Server.SocketHandler(), ""))
}

func TestSchedulesAndTargetsAreRestoredPaused(t *testing.T) {
	old := startShop(t)
	ctx := t.Context()
	for name, namespace := range map[string]string{"all": "", "shop": "shop"} {
		sealed, _ := old.Backend.Cfg.Sealer.Seal([]byte("credentials"), "backupschedule\x00"+name)
		old.Put(&cluster.BackupSchedule{
			ObjectMeta: metav1.ObjectMeta{Name: name, UID: "s"}, Spec: cluster.BackupScheduleSpec{Namespace: namespace, Schedule: "@daily", SealedKeys: sealed},
		})
	}
	if _, err := old.notifications().AddNotificationTarget(ctx, &skeinv1.AddNotificationTargetRequest{Name: "ops", Type: "heartbeat", Url: "https://example.test/ping"}); err != nil {
		t.Fatal(err)
	}
	b, ofShop := old.mustExport(""), old.mustExport("shop")
	var released struct{ Items []metav1.TypeMeta } // as earlier releases read the objects
	if err := json.Unmarshal(b.objects, &released); err != nil || strings.Contains(fmt.Sprint(released), cluster.KindBackupSchedule) || b.warnings != "" {
		t.Errorf("the backup has the items %v (%v) and the warnings %q, want no internal kind and no warning", released, err, b.warnings)
	}
	paused := func(out *skeinv1.RestoreClusterResponse) string {
		return fmt.Sprint(out.GetPausedSchedules(), out.GetPausedTargets())
	}
	if got := paused(old.restoreAll(b, "", true)); got != "[] []" {
		t.Errorf("a restore on the original cluster paused %s", got)
	}
	if got := paused(start(t).restoreAll(ofShop, "", false)); got != "[shop] []" {
		t.Errorf("the backup of a namespace restores %s, want only its schedule", got)
	}

	w := start(t)
	w.UseOtherSealingKey()
	if got := paused(w.restoreAll(b, "", false)); got != "[all shop] [ops]" {
		t.Fatalf("restored %s, want both schedules and the target", got)
	}
	if keys, err := w.Backend.Cfg.Sealer.Unseal(w.schedule("all").Spec.SealedKeys, "backupschedule\x00all"); string(keys) != "credentials" {
		t.Errorf("the restored keys are %q (%v)", keys, err)
	}
	w.row(object.KindSecret, "skein-system", "skein-notify-ops")
	if got := w.status(); !strings.Contains(got, "skein backup resume all") || !strings.Contains(got, "skein notify resume ops") {
		t.Errorf("status lacks the paused settings:\n%s", got)
	}
	for _, name := range []string{"all", "shop"} {
		if out, err := w.client.ResumeBackupSchedule(ctx, &skeinv1.ResumeBackupScheduleRequest{Name: name}); !out.GetResumed() {
			t.Errorf("schedule %s was not resumed: %v", name, err)
		}
	}
	if out, err := w.notifications().ResumeNotificationTarget(ctx, &skeinv1.ResumeNotificationTargetRequest{Name: "ops"}); !out.GetResumed() {
		t.Errorf("the target was not resumed: %v", err)
	}
	if got := w.status(); strings.Contains(got, "paused") {
		t.Errorf("status after resuming:\n%s", got)
	}
}

func TestClusterBackupIsTheLastBackupOfItsVolumes(t *testing.T) {
	w := startShop(t)
	b := w.mustExport("")
	replaced, _ := object.Decode[corev1.PersistentVolume](w.row(object.KindPersistentVolume, "", w.claim("wal").Spec.VolumeName))
	replaced.CreationTimestamp = metav1.NewTime(w.Backend.Cfg.Now())
	w.Put(replaced)
	const newer, older = "2026-12-20T030000Z-000002", "2026-12-20T020000Z-000001"
	for i, id := range []string{newer, older} {
		age := time.Duration(i+1) * time.Hour
		if _, err := w.client.RecordClusterBackup(t.Context(), &skeinv1.RecordClusterBackupRequest{BackupId: id, AgeMs: age.Milliseconds(), Groups: b.groups}); err != nil {
			t.Fatal(err)
		}
	}
	list, err := volumes.List(w.Consensus.Store())
	if err != nil || len(list) != 2 {
		t.Fatal(list, err)
	}
	for _, v := range list {
		want := map[string]string{"data": newer}[v.GetClaim()]
		if got := v.GetBackup(); got.GetClusterBackup() != want || (got.GetAt() > 0) != (want != "") {
			t.Errorf("claim %s has the backup %v, want %q", v.GetClaim(), got, want)
		}
	}
}

func TestRestoredVolumesShowTheirBackup(t *testing.T) {
	const id = "2020-12-20T030000Z-000001"
	for want, req := range map[string]*request{id: {Replace: true}, "": {SkipExisting: true}} {
		t.Run(want, func(t *testing.T) {
			w := startShop(t)
			req.Phase = workloads
			req.BackupId = id
			w.mustRestore(w.mustExport(""), req)
			list, err := volumes.List(w.Consensus.Store())
			if err != nil || len(list) != 2 {
				t.Fatal(list, err)
			}
			for _, v := range list {
				if got := v.GetBackup(); got.GetClusterBackup() != want || want != "" && got.GetAt() != time.Date(2020, 12, 20, 3, 0, 0, 0, time.UTC).Unix() {
					t.Errorf("claim %s has the backup %v, want %q", v.GetClaim(), got, want)
				}
			}
		})
	}
}

func TestExpiryRulesAreRestoredWithTheWorkloads(t *testing.T) {
	const key, rule = "image.skein.dev/expiry", `{"keep":3,"olderThan":0}`
	w := startShop(t)
	img := object.ImageOf(w.Consensus.Store(), "db:1")
	img.Annotations = map[string]string{key: rule}
	w.Put(img)
	b := w.mustExport("")
	img.Annotations = nil
	w.Put(img)
	for i, want := range []string{"", rule} {
		w.mustRestore(b, &request{Phase: []skeinv1.RestorePhase{prepare, workloads}[i], SkipExisting: true})
		if got := object.ImageOf(w.Consensus.Store(), "db:1").Annotations[key]; got != want {
			t.Errorf("after phase %d, the rule is %q, want %q", i+1, got, want)
		}
	}
}
