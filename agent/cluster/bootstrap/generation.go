package bootstrap

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/consensus"
)

// Names of the files that record the cluster generation. The GenerationFile in the data directory
// holds the newest generation that this node has ever seen; the node never accepts an older one
// again. The GenerationFile in RaftDir holds the generation of the Raft log in that directory.
const (
	GenerationFile = "cluster-epoch"
	RaftDir        = "raft"
	reformedDir    = "raft.reformed" // stores of a recovery in progress
)

func archiveDir(e identity.Generation) string {
	return RaftDir + ".epoch-" + strconv.FormatUint(e.Number, 10)
}

// ResolveGeneration sets the generation of id to the newest one that this node has seen. A Raft log
// from an older generation is no longer valid, so it is archived and the node starts with an empty
// log.
func ResolveGeneration(dataDir string, id *identity.Identity) (identity.Generation, error) {
	fence := filepath.Join(dataDir, GenerationFile)
	if err := FinishReform(dataDir, id); err != nil {
		return identity.Generation{}, err
	}
	gen, err := id.LoadGeneration(fence)
	if err != nil {
		return gen, err
	}
	raft := filepath.Join(dataDir, RaftDir)
	logGen, err := id.LoadGeneration(filepath.Join(raft, GenerationFile))
	if err != nil {
		return gen, err
	}
	switch {
	case logGen.Newer(gen): // a recovery was interrupted by a power failure
		gen = logGen
		if err := identity.SaveGeneration(fence, gen); err != nil {
			return gen, fmt.Errorf("save cluster generation: %w", err)
		}
	case gen.Newer(logGen):
		if err := archiveLog(dataDir, logGen); err != nil {
			return gen, err
		}
		if err := os.MkdirAll(raft, 0o700); err != nil {
			return gen, fmt.Errorf("create empty Raft log: %w", err)
		}
		if err := identity.SaveGeneration(filepath.Join(raft, GenerationFile), gen); err != nil {
			return gen, fmt.Errorf("save cluster generation: %w", err)
		}
	}
	id.SetGeneration(gen)
	return gen, nil
}

// archiveLog moves the stores of an older generation out of the way. One archive is kept per
// generation, so that the user can retrieve lost data.
func archiveLog(dataDir string, logGen identity.Generation) error {
	raft, archive := filepath.Join(dataDir, RaftDir), filepath.Join(dataDir, archiveDir(logGen))
	if _, err := os.Stat(raft); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := os.RemoveAll(archive); err != nil {
		return fmt.Errorf("remove archived Raft log: %w", err)
	}
	if err := os.Rename(raft, archive); err != nil {
		return fmt.Errorf("archive Raft log of older generation: %w", err)
	}
	return consensus.SyncDirs(dataDir)
}

// FinishReform completes a recovery that was interrupted after it archived the old Raft stores and
// before it moved the new ones into place. The new stores are complete once they contain a
// generation file. Incomplete stores are deleted.
func FinishReform(dataDir string, id *identity.Identity) error {
	fresh := filepath.Join(dataDir, reformedDir)
	gen, err := id.LoadGeneration(filepath.Join(fresh, GenerationFile))
	if err != nil {
		return err
	}
	raft := filepath.Join(dataDir, RaftDir)
	_, serr := os.Stat(raft)
	if gen.Number == 0 || serr == nil {
		if err := os.RemoveAll(fresh); err != nil {
			return fmt.Errorf("remove an unfinished recovery: %w", err)
		}
		return nil
	}
	if err := os.Rename(fresh, raft); err != nil {
		return fmt.Errorf("finish the recovery: %w", err)
	}
	return consensus.SyncDirs(dataDir)
}
