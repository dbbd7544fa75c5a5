package diagnose

import (
	"cmp"
	"strings"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/cluster"
)

// addOperation reports an operation that is running or has stopped. It must be called after
// the problems of nodes and of the stored format have been added.
func (dg *Diagnoser) addOperation(o *Overview) error {
	op, _, err := object.CurrentOperation(dg.Cfg.Consensus.Store())
	if err != nil || op == nil {
		return err
	}
	if op.Status.Phase == cluster.PhaseStopped {
		p := clusterProblem("operation", op.Command()+" --status", "the "+op.Title()+" has stopped: "+op.Status.Message+"; "+op.Advice())
		p.Final = true
		o.add(p)
	}
	if !op.Active() {
		return nil
	}
	o.Notes = append(o.Notes, "a "+op.Title()+" is in progress: "+cmp.Or(op.Status.Message, strings.ToLower(string(op.Status.Phase))))
	// Its expected effects are not worth a notification. If they last too long, the operation stops.
	expected := map[string]bool{}
	for _, n := range op.Status.Nodes {
		expected["node/"+n.Name] = n.State == cluster.NodeDraining || n.State == cluster.NodeInstructed || n.State == cluster.NodeReverting
	}
	for i := range o.Problems {
		if p := &o.Problems[i]; expected[p.Object] || op.Reversible() && p.ID == clusterProblem("format", "", "").ID {
			p.Transient = true
		}
	}
	return nil
}
