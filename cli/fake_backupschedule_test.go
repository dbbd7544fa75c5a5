package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// fakeBackupSchedules serves backup schedules in the mode "schedules".
type fakeBackupSchedules struct{ fakeClusterBackups }

func (f fakeBackupSchedules) GetBackupSecret(ctx context.Context, req *skeinv1.GetBackupSecretRequest) (*skeinv1.GetBackupSecretResponse, error) {
	if !strings.HasPrefix(f.fake.currentMode(), "schedules") {
		return f.fakeClusterBackups.GetBackupSecret(ctx, req)
	}
	return &skeinv1.GetBackupSecretResponse{Secret: []byte("the secret of the cluster")}, nil
}

// PutBackupSchedule returns the requested retention as a notice.
func (f fakeBackupSchedules) PutBackupSchedule(_ context.Context, req *skeinv1.PutBackupScheduleRequest) (*skeinv1.PutBackupScheduleResponse, error) {
	text := fmt.Sprint("got ", req.GetKeepSeconds())
	if r := req.GetRetention(); r != nil {
		text += fmt.Sprint(" ", r.GetKeepSeconds())
		for _, value := range []*int64{r.HourlySeconds, r.DailySeconds, r.MonthlySeconds, r.MinCount} {
			if value == nil {
				text += " unset"
			} else {
				text += fmt.Sprint(" ", *value)
			}
		}
	}
	info := &skeinv1.BackupScheduleInfo{Name: "nightly", Destination: req.GetDestination(), Incremental: len(req.GetKeyFingerprint()) > 0}
	return &skeinv1.PutBackupScheduleResponse{Schedule: info, Notices: []string{text}}, nil
}

func (f fakeBackupSchedules) ListBackupSchedules(ctx context.Context, req *skeinv1.ListBackupSchedulesRequest) (*skeinv1.ListBackupSchedulesResponse, error) {
	const day = 24 * 60 * 60
	schedule := func(name string) *skeinv1.BackupScheduleInfo {
		return &skeinv1.BackupScheduleInfo{Name: name, Destination: "s3://bucket/" + name, Schedule: "@hourly", KeepSeconds: day, LastBackup: "b1"}
	}
	if f.fake.currentMode() != "schedules" {
		return f.fakeClusterBackups.ListBackupSchedules(ctx, req)
	}

	tiers := schedule("tiers")
	tiers.Retention = &skeinv1.BackupRetention{DailySeconds: new(int64(30 * day)), MinCount: new(int64(5))}
	tiers.Incremental = true
	tiers.VerifiedUnix = time.Now().Unix() - 20*day
	tiers.PacksCheckedUnix = time.Now().Unix() - 3*day
	tiers.Notes = []string{"the last backup leaves out directories on hosts: /srv"}

	incomplete := schedule("incomplete")
	incomplete.Incomplete = true
	incomplete.MissingClaims = []string{"shop/data"}
	incomplete.Error = "backup b1 lacks the data of shop/data"

	damaged := schedule("damaged")
	damaged.DamagedBackups = 2
	return &skeinv1.ListBackupSchedulesResponse{Schedules: []*skeinv1.BackupScheduleInfo{tiers, incomplete, damaged}, SupportsRetention: true}, nil
}
