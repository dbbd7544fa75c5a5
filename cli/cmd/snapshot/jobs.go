package snapshot

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// unfinishedJobs collects the Jobs in a snapshot that will run if a restore recreates them. Jobs
// owned by CronJobs are not restored.
type unfinishedJobs []*skeinv1.ObjectRef

func (u *unfinishedJobs) add(o *logv1.Object) {
	var job struct {
		Metadata struct {
			OwnerReferences   []struct{}
			DeletionTimestamp string
		}
		Spec   struct{ Suspend bool }
		Status struct {
			Conditions []struct{ Type, Status string }
		}
	}
	if o.GetKey().GetKind() != "Job" || json.Unmarshal(o.GetBody(), &job) != nil {
		return // the restore reports objects that cannot be decoded
	}
	willRun := len(job.Metadata.OwnerReferences) == 0 && job.Metadata.DeletionTimestamp == "" && !job.Spec.Suspend
	for _, c := range job.Status.Conditions {
		willRun = willRun && (c.Status != "True" || !slices.Contains([]string{"Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"}, c.Type))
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
