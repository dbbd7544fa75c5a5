package dashboard_test

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/cluster"
)

func TestProjectPageNamesWhatBackupsLeaveOut(t *testing.T) {
	f := withProject(populated(t))
	_, page := f.user("view", "").get(projectPage)
	wantNoText(t, page, `id="backups"`)

	omitted := []cluster.OmittedPath{
		{Path: "/mnt/" + markup + " on n1", Projects: []string{"default"}, Reason: "it has more than 100 GB"},
		{Path: "/mnt/private on n1", Projects: []string{"secret"}},
	}
	f.Put(&cluster.BackupSchedule{
		ObjectMeta: metav1.ObjectMeta{Name: "daily", UID: "daily"},
		Spec:       cluster.BackupScheduleSpec{Schedule: "@daily", Destination: "s3://private-bucket", Exclude: []string{"*.log"}},
		Status:     cluster.BackupScheduleStatus{Gaps: cluster.BackupGaps{Omitted: omitted}},
	})
	_, page = f.user("view", "").get(projectPage)
	wantText(t, section(page, "backups"), "it has more than 100 GB", "*.log", "cannot be listed")
	wantNoText(t, section(page, "backups"), markup, "private")
}
