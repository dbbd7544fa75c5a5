package bootstrap

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster/recovery"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/protocol/compat"
	"github.com/skein-dev/skein/internal/storage/volumename"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// StateCopyFile is the file in the data directory that holds a voter's second copy of the cluster state.
const StateCopyFile = "state-copy"

// volumesDir is the subdirectory of the data directory that has the records of what last ran.
const volumesDir = "persistent"

// salvage reads the files of the voter in dataDir without changing them. It returns the generation to which
// the result belongs.
func salvage(id *identity.Identity, dataDir string) (*consensus.Salvage, identity.Generation, error) {
	gen, fenceErr := id.LoadGeneration(filepath.Join(dataDir, GenerationFile))
	logGen, logErr := id.LoadGeneration(filepath.Join(dataDir, RaftDir, GenerationFile))
	if fenceErr != nil && logErr != nil {
		return nil, gen, errors.Join(fenceErr, logErr)
	}
	if logErr == nil && logGen.Newer(gen) {
		gen = logGen
	}

	s, err := consensus.ReadSalvage(filepath.Join(dataDir, RaftDir), filepath.Join(dataDir, StateCopyFile), gen.Number)
	if err != nil {
		return nil, gen, err
	}

	// A re-formed store is named after its generation, which identifies a log that has lost its own record.
	if s.Copy != nil && s.Copy.Store.StoreID() != gen.Lineage && logErr == nil {
		gen = logGen
	}
	return s, gen, nil
}

// damagedLog returns what is left of a voter's log. cause is the error with which its stores fail.
func damagedLog(f *voterLog, s *consensus.Salvage, cause error) (*voterLog, error) {
	if damage, ok := errors.AsType[*consensus.DamageError](cause); ok {
		s.Damage = damage.Findings
	}
	if len(s.Damage) == 0 {
		s.Damage = []string{cause.Error()}
	}

	if s.Copy == nil || !hasInitialObjects(s.Copy.Store) {
		findings := strings.Join(slices.Concat(s.Damage[:1], s.Unusable), "; ")
		return nil, &UsageError{
			Text: fmt.Sprintf("no cluster state is readable in %s: %s", f.dir, findings),
			Hint: `if there is another voter, run this command there; otherwise follow "Rebuild a node" in the manual, and let the new cluster ` +
				"adopt the volumes; do not delete the data directory, whose volumes are newer than any backup",
		}
	}

	if len(s.Copy.Members) == 0 { // only voters have these files
		s.Copy.Members = []consensus.Member{{Name: f.name, Voter: true}}
	}
	f.copy = s.Copy
	f.salvage = s
	return f, nil
}

func hasInitialObjects(store *state.Store) bool {
	_, exists := store.Get(state.Key{Kind: object.KindAuthority, Name: object.AuthorityName})
	return exists
}

// prepare makes the salvaged state of this node safe to run, and prints what was lost.
func (r Recovery) prepare(id *identity.Identity, own *voterLog) error {
	if err := CheckFormat(r.DataDir, compat.Format); err != nil {
		return err
	}

	store := own.copy.Store
	local := consensus.NewReplica(consensus.ReplicaConfig{Path: filepath.Join(r.DataDir, ReplicaFile)}).Store()
	if local.StoreID() != store.StoreID() {
		local = state.New()
	}

	runs := map[string]volumename.Runs{}
	records, err := volumename.ReadProjects(filepath.Join(r.DataDir, volumesDir))
	if err != nil {
		fmt.Fprintf(r.Out, "\nSome records of what last ran cannot be read: %v\n", err)
	}
	for _, record := range records {
		if record.Cluster == id.ClusterID() {
			runs[record.Project] = record.Ran
		}
	}

	newest := max(own.salvage.Newest, local.Index())
	migrateOwn := func() error {
		_, err := migrateStore(store, func(txn *logv1.Txn) error { return store.Apply(store.Index()+1, txn) })
		return err
	}
	report, err := recovery.Prepare(recovery.Input{
		Store: store, StateAt: own.copy.Written, Node: own.name, Now: time.Now(), Local: local, Runs: runs, Migrate: migrateOwn,
	})
	if err != nil {
		return err
	}
	printLoss(r.Out, own, newest)
	printPrepared(r.Out, report)

	// No version of a lost write is used again.
	own.copy.LastIndex = max(newest, store.Index())
	return nil
}

// keepDamagedLog moves damaged stores out of the way, and returns their new path. It returns "" if there are
// none. Unlike the archive of a generation, the directory is never replaced.
func keepDamagedLog(dataDir string, gen identity.Generation, now time.Time) (string, error) {
	kept := filepath.Join(dataDir, fmt.Sprintf("%s.damaged-%d-%s", RaftDir, gen.Number, now.UTC().Format("20060102-150405")))
	err := os.Rename(filepath.Join(dataDir, RaftDir), kept)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("move the damaged Raft log aside: %w", err)
	}
	return kept, consensus.SyncDirs(dataDir)
}
