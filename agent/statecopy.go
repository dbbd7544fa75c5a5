package agent

import (
	"path/filepath"

	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/consensus"
)

// openStateCopy creates the component that keeps a voter's second copy of the cluster state.
func (a *Agent) openStateCopy() (err error) {
	path := filepath.Join(a.cfg.DataDir, bootstrap.StateCopyFile)
	a.stateCopier, err = consensus.NewStateCopier(a.raft, path, a.id.Generation().Number)
	return err
}
