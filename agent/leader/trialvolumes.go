package leader

import (
	"context"

	"github.com/skein-dev/skein/agent/leader/maintenance"
	"github.com/skein-dev/skein/agent/leader/releases"
	"github.com/skein-dev/skein/agent/leader/volume/replica"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// trialVolumes implements releases.TrialVolumes. It adds the work that other components do.
type trialVolumes struct {
	*replica.Controller
	store    *state.Store
	dataWork func(namespace string, claims []string) string // may be nil
}

func (v trialVolumes) ReadyForTrial(ctx context.Context, namespace string, claims []string) string {
	all := claims
	if h, err := object.ReadHistory(v.store, object.ProjectHistoryKey(namespace)); err == nil && h.Trial.Active() {
		all = h.Trial.AllClaims()
	}
	if v.dataWork != nil {
		if work := v.dataWork(namespace, all); work != "" {
			return work + " is in progress"
		}
	}

	op, _, err := object.CurrentOperation(v.store)
	if err != nil {
		return err.Error()
	}
	if node := maintenance.NodeInProgress(op); node != "" {
		return "node " + node + " is being upgraded or rebooted"
	}
	return v.Controller.ReadyForTrial(ctx, namespace, claims)
}

// TrialVolumes returns the checks that trials use, or nil if this node does not lead.
func (l *Leader) TrialVolumes() releases.TrialVolumes {
	r := l.active()
	if r == nil {
		return nil
	}
	return trialVolumes{r.volumes, r.Store, l.cfg.DataWork}
}
