package diagnose

import (
	"slices"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
)

// addPausedVolumeBackups reports the namespaces in which a restore has paused a claim's schedule.
func (dg *Diagnoser) addPausedVolumeBackups(o *Overview) error {
	store := dg.Cfg.Consensus.Store()
	origin, _, err := object.OriginOf(store)
	if err != nil {
		return err
	}

	isPaused := func(claim *state.Row) bool {
		plan, err := object.BackupPlanOf(store, claim.Key.Namespace, claim.Key.Name) // the leader reports invalid settings
		return err == nil && plan != nil && plan.Paused && (plan.Schedule != nil || plan.Verify != nil)
	}
	for _, namespace := range origin.PausedNamespaces() {
		if slices.ContainsFunc(store.List(object.KindPersistentVolumeClaim, namespace, ""), isPaused) {
			problem := objectProblem(state.Key{Kind: object.KindNamespace, Name: namespace}, "backups-paused", object.PausedBackupsText(namespace))
			o.add(problem.withRemedy(cluster.ResumeVolumesCommand(namespace)))
		}
	}
	return nil
}
