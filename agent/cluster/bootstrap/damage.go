package bootstrap

import (
	"log/slog"
	"os"
	"path/filepath"

	"github.com/skein-dev/skein/agent/auth/identity"
)

// repair rewrites the damaged files that determine the cluster, generation and format of a node.
func repair(dataDir string, id *identity.Identity, log *slog.Logger) {
	id.Repair(log)
	id.RepairGeneration(filepath.Join(dataDir, GenerationFile), log)
	id.RepairGeneration(filepath.Join(dataDir, RaftDir, GenerationFile), log)
	storedFormat(dataDir).Repair(log)
}

// hasRun reports whether an agent with an identity has used a data directory. Creating or joining a
// cluster there would mix the states of two clusters.
func hasRun(dataDir string) bool {
	for _, name := range []string{RaftDir, formatFile} {
		if _, err := os.Lstat(filepath.Join(dataDir, name)); err == nil {
			return true
		}
	}
	return false
}

// hasVoted reports whether a node is known to have been a voter, and so to have stored the sealing key.
func hasVoted(dataDir string) bool {
	_, err := os.Lstat(filepath.Join(dataDir, StateCopyFile))
	return err == nil
}

// lostIdentityError returns the error for an identity that cannot be repaired. A restart would not help.
func lostIdentityError(problem string) error {
	return &UsageError{
		Text: problem + "; nothing was changed",
		Hint: `restore the identity directory from a backup of this host, or see "Rebuild a node" in docs/operate/damaged-files.md in the manual`,
	}
}
