package notify

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/batch"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

// deletedJobWindow is how long a failed Job remains a problem after its TTL has deleted it. It
// covers an election and the longest interval between samples.
const deletedJobWindow = 2 * time.Minute

// deletedJobs finds the failed Jobs that their TTL has deleted, possibly between two samples. It
// reads Events, because they outlive both the Job and the leader.
type deletedJobs struct {
	events *state.Mirror // nil until the first sample
	recent map[string]deletedJob
}

type deletedJob struct {
	problem Problem
	deleted time.Time
}

// addTo returns problems together with those of the recently deleted Jobs.
func (d *deletedJobs) addTo(problems []Problem, store *state.Store, now time.Time) []Problem {
	if d.events == nil {
		d.events = store.Mirror(state.Selector{Kind: object.KindEvent})
		d.recent = map[string]deletedJob{}
	}
	_, rows := d.events.Update()
	for _, row := range rows {
		e, err := object.Decode[corev1.Event](row)
		if err != nil || e.Reason != batch.ReasonExpired || e.Type != corev1.EventTypeWarning {
			continue
		}
		name := e.InvolvedObject.Name
		deleted := core.LastSeen(e)
		if len(validation.IsDNS1123Subdomain(name)) > 0 { // clients can write Events, and the name goes into a command
			continue
		}
		// The Job had the same ID while it existed, so its deletion starts no second incident.
		id := e.Namespace + "/job/" + name + ":health"
		if deleted.After(d.recent[id].deleted) {
			d.recent[id] = deletedJob{deleted: deleted, problem: Problem{
				ID: id, Namespace: e.Namespace, Object: "job/" + name, Final: true,
				Summary: "job " + e.Namespace + "/" + name + " failed; it " + e.Message,
				Remedy:  "skein logs job/" + name + " -n " + e.Namespace + " --since 7d --tail 50",
			}}
		}
	}
	maps.DeleteFunc(d.recent, func(_ string, j deletedJob) bool { return now.Sub(j.deleted).Abs() > deletedJobWindow })
	if len(d.recent) == 0 {
		return problems
	}
	// A Job that was created again may have a problem of its own, which has the same ID.
	problems = slices.DeleteFunc(slices.Clone(problems), func(p Problem) bool { return !d.recent[p.ID].deleted.IsZero() })
	for _, id := range slices.Sorted(maps.Keys(d.recent)) {
		problems = append(problems, d.recent[id].problem)
	}
	return problems
}

// close releases the Events. A later call of addTo starts again.
func (d *deletedJobs) close() {
	if d.events != nil {
		d.events.Close()
		*d = deletedJobs{}
	}
}
