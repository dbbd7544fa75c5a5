package clusterbackups_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// scheduledShop is shop with a backup schedule on the claim "data".
var scheduledShop = strings.Replace(shop, "{name: data, namespace: shop}",
	`{name: data, namespace: shop, annotations: {skein.dev/backup: "@daily", skein.dev/backup-to: "s3://bucket/volumes/"}}`, 1)

func startScheduledShop(t *testing.T) *world {
	w := startShop(t)
	w.MustApply(scheduledShop)
	return w
}

// restoreWith runs the phases that change the cluster, and returns the result of the last one.
func (w *world) restoreWith(b *backup, req *request) *skeinv1.RestoreClusterResponse {
	w.T.Helper()
	req.Phase = prepare
	for _, g := range w.mustRestore(b, req).GetGroups() {
		for _, claim := range g.GetClaims() {
			w.bind(claim, "n1")
		}
	}
	req.Phase = workloads
	return w.mustRestore(b, req)
}

func (w *world) backupsArePaused() bool {
	w.T.Helper()
	plan, err := object.BackupPlanOf(w.Consensus.Store(), "shop", "data")
	if err != nil || plan == nil {
		w.T.Fatalf("BackupPlanOf() = %v, %v; want a plan", plan, err)
	}
	return plan.Paused
}

func TestVolumeSchedulesOfAnotherClusterArePaused(t *testing.T) {
	b := startScheduledShop(t).mustExport("")
	w := start(t)
	index := w.Consensus.Store().Index()
	planned := w.mustRestore(b, &request{Phase: plan, ClusterId: "old"}).GetPausedSchedules()
	if !slices.Equal(planned, []string{"volumes/shop"}) || w.Consensus.Store().Index() != index {
		t.Errorf("the plan pauses %v, want volumes/shop and no change", planned)
	}

	w.mustRestore(b, &request{Phase: prepare, ClusterId: "old"})
	if !w.backupsArePaused() {
		t.Fatal("the schedule is active when the data arrives")
	}
	w.restoreWith(b, &request{ClusterId: "old"})
	w.MustApply(scheduledShop)
	if !w.backupsArePaused() || !strings.Contains(w.status(), "skein backup resume volumes/shop") {
		t.Errorf("after an apply, the schedule is active or missing from status:\n%s", w.status())
	}

	member, _ := object.BackupMemberOf(w.Consensus.Store(), "shop", "data")
	group := &object.BackupGroup{Members: []*object.BackupMember{member}}
	if _, err := group.Request(w.Consensus.Store(), w.Backend.Cfg.Sealer, w.Backend.Cfg.Now()); !strings.Contains(fmt.Sprint(err), "paused") {
		t.Errorf("a backup on demand: got %v, want a refusal, because it would delete expired backups", err)
	}

	w.MustApply(strings.Replace(scheduledShop, "s3://bucket", "s3://rehearsal", 1))
	if w.backupsArePaused() || strings.Contains(w.status(), "paused") {
		t.Error("the backups to another bucket are paused")
	}
}

func TestResumedVolumeSchedulesStayActive(t *testing.T) {
	b := startScheduledShop(t).mustExport("")
	w := start(t)
	resume := func() (*skeinv1.ResumeBackupScheduleResponse, error) {
		return w.client.ResumeBackupSchedule(t.Context(), &skeinv1.ResumeBackupScheduleRequest{Name: "volumes/shop"})
	}
	apitest.WantError(t, apitest.ErrorOf(resume()), connect.CodeNotFound, backend.ExitFailed)

	w.restoreWith(b, &request{ClusterId: "old"})
	list, err := w.client.ListBackupSchedules(t.Context(), &skeinv1.ListBackupSchedulesRequest{})
	if !slices.Equal(list.GetPausedVolumeSchedules(), []string{"volumes/shop"}) {
		t.Errorf("ListBackupSchedules() = %v, %v; want volumes/shop", list, err)
	}
	for _, want := range []bool{true, false} {
		if out, err := resume(); err != nil || out.GetResumed() != want {
			t.Errorf("ResumeBackupSchedule() = %v, %v; want Resumed = %t", out, err, want)
		}
	}

	out := w.restoreWith(b, &request{ClusterId: "old", Replace: true})
	if w.backupsArePaused() || len(out.GetPausedSchedules()) > 0 {
		t.Error("a later restore from the old cluster paused the schedule again")
	}
}

func TestOnlyBackupsOfOtherClustersPauseSchedules(t *testing.T) {
	original := startScheduledShop(t)
	b := original.mustExport("shop")
	for _, id := range []string{original.Backend.Cfg.Cluster.ID, ""} { // a backup of 0.4.0 has no ID
		original.mustRestore(b, &request{Phase: prepare, ClusterId: id, SkipExisting: true})
		if original.backupsArePaused() {
			t.Fatalf("with the cluster ID %q, the cluster's own backup paused its schedule", id)
		}
	}

	w := start(t)
	w.mustRestore(b, &request{Phase: prepare})
	if !w.backupsArePaused() {
		t.Error("the restore of a backup without an ID paused nothing")
	}
}

func TestSnapshotOfAnotherClusterPausesVolumeSchedules(t *testing.T) {
	snapshot := startScheduledShop(t).SaveSnapshot()
	for id, want := range map[string]bool{"c1": false, "c2": true} {
		w := start(t)
		w.Backend.Cfg.Cluster.ID = id
		out, err := w.RestoreSnapshot(snapshot, &skeinv1.RestoreSnapshotRequest{})
		if err != nil {
			t.Fatal(err)
		}
		warned := strings.Contains(fmt.Sprint(out), "skein backup resume volumes/shop")
		if w.backupsArePaused() != want || warned != want {
			t.Errorf("in cluster %s: paused %t, warned %t; want %t", id, w.backupsArePaused(), warned, want)
		}
	}
}

// ancestors returns the clusters that an export of a namespace names as restored.
func (w *world) ancestors(namespace string) string {
	w.T.Helper()
	return strings.Join(w.mustExport(namespace).start.GetRestoredFrom(), " ")
}

func TestExportNamesTheRestoredClusters(t *testing.T) {
	t.Parallel()
	old := start(t)
	old.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
	b := old.mustExport("")
	for name, tt := range map[string]struct {
		req           *request
		whole, ofShop string
	}{
		"whole cluster":         {&request{ClusterId: "b", RestoredFrom: []string{"a", "c1"}}, "a b", "a b"},
		"one namespace":         {&request{ClusterId: "b", RestoredFrom: []string{"a"}, Namespace: "shop"}, "", "a b"},
		"backup of a namespace": {&request{ClusterId: "b", BackupNamespace: "shop"}, "", "b"},
		"copy":                  {&request{ClusterId: "b", Namespace: "shop", Into: "staging"}, "", ""},
		"own backup":            {&request{ClusterId: "c1"}, "", ""},
		"oversized ID":          {&request{ClusterId: strings.Repeat("x", 1000)}, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			w := start(t)
			w.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
			tt.req.Phase = prepare
			w.mustRestore(b, tt.req)
			if got := w.ancestors("shop"); got != "" {
				t.Errorf("before the restore has finished, the export names %q", got)
			}

			w.restoreWith(b, tt.req)
			w.restoreWith(b, tt.req)
			if whole, ofShop := w.ancestors(""), w.ancestors("shop"); whole != tt.whole || ofShop != tt.ofShop {
				t.Errorf("the exports of the cluster and of shop name %q and %q, want %q and %q", whole, ofShop, tt.whole, tt.ofShop)
			}
		})
	}
}
