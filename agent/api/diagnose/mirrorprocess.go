package diagnose

import (
	"fmt"
	"strings"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
)

// addOldMirrorProcesses names the nodes whose mirror process has outlived an upgrade. That is a note
// and not a problem: every upgrade has this result, and the volumes work and fail over as before.
func (dg *Diagnoser) addOldMirrorProcesses(o *Overview) error {
	if dg.Cfg.MirrorReports == nil {
		return nil
	}

	store := dg.Cfg.Consensus.Store()
	var old []string
	for _, row := range store.List(object.KindVolumeAssignment, "", "") {
		version, err := dg.oldMirrorProcess(row.Key.Name)
		if err != nil {
			return err
		}
		if version != "" && backend.UnreadyStatus(store, row.Key.Name) == "" {
			old = append(old, row.Key.Name+" ("+version+")")
		}
	}
	if len(old) == 0 {
		return nil
	}

	op, _, err := object.CurrentOperation(store)
	if err != nil {
		return err
	}
	note := "old mirror processes still run on " + strings.Join(old, ", ")
	advice := fmt.Sprintf("replace them with %q, which restarts the Pods that use them", cluster.ReplacementCommand)
	switch {
	case op.Reversible():
		note += "; once the upgrade is final, " + advice
	case !op.Active() || op.Spec.Type != cluster.OperationReplacement:
		note += "; " + advice
	}
	o.Notes = append(o.Notes, note)
	return nil
}

// oldMirrorProcess returns the version of a node's mirror process, or "" unless the node has reported
// that it is not the agent's.
func (dg *Diagnoser) oldMirrorProcess(node string) (string, error) {
	assignment, err := object.VolumeAssignmentOf(dg.Cfg.Consensus.Store(), node)
	if err != nil {
		return "", err
	}
	for id := range assignment.Mirrors {
		if report, _ := dg.Cfg.MirrorReports(node, id); report.OldProcess != "" {
			return report.OldProcess, nil
		}
	}
	return "", nil
}
