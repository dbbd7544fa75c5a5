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

// unfinishedJobs collects the Jobs of a snapshot that run when a restoration makes them anew. Those of
// CronJobs are not restored.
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
		return // whoever restores what cannot be read says so
	}
	runs := len(job.Metadata.OwnerReferences) == 0 && job.Metadata.DeletionTimestamp == "" && !job.Spec.Suspend
	for _, c := range job.Status.Conditions {
		runs = runs && (c.Status != "True" || !slices.Contains([]string{"Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"}, c.Type))
	}
	if runs {
		*u = append(*u, &skeinv1.ObjectRef{Kind: "job", Namespace: o.GetKey().GetNamespace(), Name: o.GetKey().GetName()})
	}
}

// warnUnfinished names Jobs that had not ended when a snapshot was saved, and says what comes of that.
func warnUnfinished(s *cmdutil.Session, jobs unfinishedJobs, then string) {
	for _, ref := range jobs {
		fmt.Fprintf(s.Stderr, "warning: %s had not ended when the snapshot was saved, and may have since: %s\n", resource.Named(ref), then)
	}
}
