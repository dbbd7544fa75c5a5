package backup_test

import (
	"testing"
	"time"
)

func TestBackupWaitsForTrial(t *testing.T) {
	run(t, [][]string{{"data"}, {"other"}}, func(f *fixture) {
		open := f.CloseProject("data")
		f.annotate("data", schedule("@daily", "@weekly"))
		f.annotate("other", schedule("@daily", "@weekly"))
		f.want(2*time.Minute, "other", "Stored", "other")
		if f.Events("data")["BackupWaits"] == 0 {
			t.Error("no Event explains the wait")
		}

		open()
		f.want(2*time.Minute, "data", "Stored", "data")
	})
}
