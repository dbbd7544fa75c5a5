package backuphint

import (
	"context"
	"errors"
	"strings"
	"testing"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

type fakeCluster struct {
	schedules int
	err       error
}

func (f fakeCluster) ListBackupSchedules(context.Context, *skeinv1.ListBackupSchedulesRequest) (*skeinv1.ListBackupSchedulesResponse, error) {
	return &skeinv1.ListBackupSchedulesResponse{Schedules: make([]*skeinv1.BackupScheduleInfo, f.schedules)}, f.err
}

func TestPrint(t *testing.T) {
	t.Parallel()
	for cluster, want := range map[fakeCluster]bool{{}: true, {schedules: 1}: false, {err: errors.New("no leader")}: false} {
		var out strings.Builder
		Print(t.Context(), &out, cluster)
		if got := strings.HasSuffix(out.String(), Step); got != want {
			t.Errorf("%+v: printed %q", cluster, &out)
		}
	}
}
