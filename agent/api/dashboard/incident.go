package dashboard

import (
	"context"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
)

// An incident is the part of the cluster's last incident that the caller may see.
type incident struct {
	Summary string // empty unless the caller may read the cluster's status
	Impacts []string
	Since   time.Time
	Lasted  string // empty if it is still open, or was a single event
	Open    bool
}

// lastIncident returns the last incident if it concerns a namespace, or nil. An empty one means all.
func (s *server) lastIncident(ctx context.Context, namespace string) (*incident, error) {
	row, exists := s.store().Get(state.Key{Kind: cluster.KindIncidentLog, Name: cluster.IncidentLogName})
	if !exists {
		return nil, nil
	}
	log, err := object.Decode[cluster.IncidentLog](row)
	if err != nil || log.Last == nil {
		return nil, err
	}

	last := log.Last
	out := &incident{Since: last.Since.Time, Open: !last.Notice && last.Ended.IsZero()}
	if !last.Notice && !out.Open {
		out.Lasted = shortDuration(last.Ended.Sub(last.Since.Time))
	}
	for _, impact := range last.Impacts {
		selected := namespace == "" || impact.Project == namespace
		if selected && s.mayList(ctx, object.KindPod, impact.Project) {
			out.Impacts = append(out.Impacts, impact.Text)
		}
	}

	concerned := namespace == "" || namespace == last.Namespace || len(out.Impacts) > 0
	if concerned && s.readsStatus(ctx) {
		out.Summary = last.Summary
	}
	if out.Summary == "" && len(out.Impacts) == 0 {
		return nil, nil
	}
	return out, nil
}
