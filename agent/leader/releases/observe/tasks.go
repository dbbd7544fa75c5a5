package observe

import (
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/consensus/state"
)

// FailsOnlySince reports whether a scheduled task has failed after a time, but not just before it.
func FailsOnlySince(row *state.Row, since time.Time) (failed bool) {
	task, err := object.Decode[batchv1.CronJob](row)
	if err != nil {
		return false // its controller reports this
	}

	for _, run := range batch.CronRecordOf(task).Runs { // newest first
		switch {
		case run.State == string(batchv1.JobComplete):
			return failed
		case run.State != string(batchv1.JobFailed):
		case run.At.Before(since):
			return false
		default:
			failed = true
		}
	}
	return failed
}
