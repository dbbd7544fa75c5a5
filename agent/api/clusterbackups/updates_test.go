package clusterbackups_test

import (
	"slices"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestRestorePausesUpdates(t *testing.T) {
	original := startShop(t)
	original.MustApply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: compose.updates, namespace: shop}\n")
	b := original.mustExport("")

	w := start(t)
	wantPaused := func(want ...string) {
		t.Helper()
		list, err := w.client.ListBackupSchedules(t.Context(), &skeinv1.ListBackupSchedulesRequest{})
		if err != nil || !slices.Equal(list.GetPausedVolumeSchedules(), want) {
			t.Errorf("ListBackupSchedules() = %v, %v; want %v paused", list, err, want)
		}
	}

	planned := w.mustRestore(b, &request{Phase: plan, ClusterId: "old"}).GetPausedSchedules()
	if !slices.Equal(planned, []string{"updates/shop"}) {
		t.Errorf("the plan pauses %v, want updates/shop", planned)
	}
	wantPaused()

	w.restoreWith(b, &request{})
	wantPaused("updates/shop")

	if out, err := w.client.ResumeBackupSchedule(t.Context(), &skeinv1.ResumeBackupScheduleRequest{Name: "updates/shop"}); !out.GetResumed() {
		t.Errorf("ResumeBackupSchedule() = %v, %v", out, err)
	}
	wantPaused()

	_, err := w.client.ResumeBackupSchedule(t.Context(), &skeinv1.ResumeBackupScheduleRequest{Name: "updates/other"})
	apitest.WantError(t, err, connect.CodeNotFound, backend.ExitFailed)
}
