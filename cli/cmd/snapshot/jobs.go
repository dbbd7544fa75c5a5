package snapshot

import (
	"encoding/json"
	"fmt"
	"slices"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// unfinishedJobs collects the Jobs in a snapshot that will run if a restore recreates them. Jobs
// owned by CronJobs are not restored.
type unfinishedJobs []*skeinv1.ObjectRef

func (u *unfinishedJobs) add(o *logv1.Object) {
	var job batchv1.Job
	if o.GetKey().GetKind() != "Job" || json.Unmarshal(o.GetBody(), &job) != nil {
		return // the restore reports objects that cannot be decoded
	}
	suspended := job.Spec.Suspend != nil && *job.Spec.Suspend
	willRun := len(job.OwnerReferences) == 0 && job.DeletionTimestamp == nil && !suspended
	for _, c := range job.Status.Conditions {
		willRun = willRun && (c.Status != "True" || !slices.Contains([]batchv1.JobConditionType{"Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"}, c.Type))
	}
	if willRun {
		*u = append(*u, &skeinv1.ObjectRef{Kind: "job", Namespace: o.GetKey().GetNamespace(), Name: o.GetKey().GetName()})
	}
}

// warnUnfinished warns about Jobs that were unfinished when the snapshot was saved. outcome
// describes what the restore does to each Job.
func warnUnfinished(s *cmdutil.Session, jobs unfinishedJobs, outcome string) {
	for _, ref := range jobs {
		fmt.Fprintf(s.Stderr, "warning: %s was unfinished when the snapshot was saved, but may have finished since: %s\n", resource.DisplayName(ref), outcome)
	}
}
