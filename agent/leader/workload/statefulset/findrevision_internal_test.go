package statefulset

import (
	"testing"

	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
)

// Release 0.3.0 named the second Revision after a hash that includes the priority.
func TestFindRevisionWithPriority(t *testing.T) {
	plain := &object.Revision{}
	prioritized := &object.Revision{}
	plain.Name = "db-plain"
	prioritized.Name = "db-other"
	prioritized.Spec.Template.Spec.Priority = new(int32(5))
	u := &update{revisions: []*revision{{obj: plain}, {obj: prioritized}}}
	if got := u.findRevision("db-plain", workload.RevisionHash(object.KindStatefulSet, &prioritized.Spec.Template)); got != 1 {
		t.Errorf("got Revision %d, want the running one", got)
	}
	if got := u.findRevision("db-new", "new"); got != -1 {
		t.Errorf("got Revision %d for a new template", got)
	}
}
