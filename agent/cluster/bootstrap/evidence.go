package bootstrap

import (
	"path/filepath"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/consensus"
)

// ReplicaFile is the file in the data directory that holds the node's local state.
const ReplicaFile = "replica"

// LogEvidence returns what the other files in dataDir prove about its Raft stores. gen is the newest
// generation that the node has seen. Files that are unreadable prove nothing.
func LogEvidence(dataDir string, id *identity.Identity, gen identity.Generation) consensus.Evidence {
	evidence := consensus.Evidence{Name: id.Name()}
	if Unseeded(dataDir) {
		return evidence
	}

	// A node starts each generation with empty stores, and opens them before it gets any state.
	replica := consensus.NewReplica(consensus.ReplicaConfig{Path: filepath.Join(dataDir, ReplicaFile)}).Store()
	if gen.Number == 0 || replica.StoreID() == gen.Lineage {
		evidence.Committed = replica.Index()
		evidence.Existed = len(id.SealingKey()) > 0 // otherwise it has never been a member
	}

	header, err := consensus.ReadStateCopyHeader(filepath.Join(dataDir, StateCopyFile))
	if err == nil && header.Generation == gen.Number {
		evidence.Applied = header.Index
		evidence.Existed = true
	}
	return evidence
}
