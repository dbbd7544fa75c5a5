package releases

import (
	"context"
	"slices"

	"github.com/skein-dev/skein/agent/leader/releases/history"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
)

// RecordKills records that some of a project's services with data were killed, if a trial was stopping
// the earlier version. The caller removes their Pod afterwards, so the trial cannot miss the record.
func (c *Controller) RecordKills(ctx context.Context, namespace string, services []string) error {
	key := state.Key{Kind: release.KindHistory, Namespace: namespace, Name: release.ProjectHistory}

	// Check without the project's lock first, because a node's report is waiting.
	h, err := c.histories.Read(key)
	if err != nil || !recordsKills(h.Trial) {
		return err
	}

	return c.histories.Update(ctx, key, func(h *history.Copy) error {
		t := h.Trial
		if !recordsKills(t) {
			return nil
		}

		for _, service := range services {
			if !slices.Contains(t.Killed, service) {
				t.Killed = append(t.Killed, service)
				t.Warnings = append(t.Warnings, killWarning(service))
			}
		}
		return c.histories.Commit(ctx, h)
	})
}

// recordsKills reports whether the Pods that stop now have served the clients. t may be nil.
func recordsKills(t *release.Trial) bool {
	if !t.Active() || !t.StopsChecked {
		return false
	}
	abortedEarly := t.Number == 0
	return t.In(release.TrialHolding, release.TrialStopping) || abortedEarly
}

func killWarning(service string) string {
	return "service " + service + " did not stop in time and was killed, so any data that it had not saved is lost; " +
		"check that it handles its stop signal, or increase its stop_grace_period"
}
