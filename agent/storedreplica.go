package agent

import (
	"path/filepath"

	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
)

// replicaFile is the file in the data directory that holds the node's copy of the cluster state.
const replicaFile = "replica"

// StoredReplica returns the copy of the cluster state that an agent last wrote to its data
// directory. The store is empty if there is no readable copy. The agent may be running.
func StoredReplica(dataDir string) *state.Store {
	return consensus.NewReplica(consensus.ReplicaConfig{Path: filepath.Join(dataDir, replicaFile)}).Store()
}
