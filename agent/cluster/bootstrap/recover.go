package bootstrap

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// voterQueryTimeout limits how long another voter may take to report its generation.
const voterQueryTimeout = 3 * time.Second

var errInterrupted = errors.New("the command was interrupted, and has changed nothing; run it again")

// Recovery holds the options for re-forming a cluster that has permanently lost quorum, with one
// surviving node as its only voter.
type Recovery struct {
	DataDir  string
	PeerDirs []string // locally readable data directories of other voters
	Yes      bool     // re-form the cluster; otherwise only print the report
	Force    bool     // proceed even if another log is more recent
	Out      io.Writer
	Logger   *slog.Logger
}

// voterLog is one voter's copy of the Raft log, and its location.
type voterLog struct {
	name, dir string
	gen       identity.Generation
	copy      *consensus.Copy
	salvage   *consensus.Salvage // nil if the log is intact
	others    otherVoters        // set only for this node
}

// Recover prints a summary of this node's Raft log and of the logs in r.PeerDirs, and reports which
// changes may be lost. If r.Yes is set, it then makes this node the only voter of a new generation.
// The agent is stopped in the meantime, but its containers keep running. Existing data is not
// modified until the final rename.
//
// If the log is damaged, Recover uses the newest state that it can verify. See package recovery.
func Recover(ctx context.Context, r Recovery) (err error) {
	id, err := identity.Load(filepath.Join(r.DataDir, "identity"))
	if errors.Is(err, fs.ErrNotExist) {
		return &UsageError{Text: r.DataDir + " is not the data directory of a cluster node", Hint: "specify the agent's data directory with --data-dir"}
	}
	if err != nil {
		return err
	}
	release, err := stopAgent(ctx, filepath.Join(r.DataDir, "keeper"), r.Out)
	if errors.Is(err, context.Canceled) {
		return errInterrupted
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, release()) }()
	if err := FinishReform(r.DataDir, id); err != nil {
		return err
	}
	own, err := r.read(id, r.DataDir)
	if err != nil {
		return err
	}
	if err := r.check(ctx, id, own); err != nil {
		return err
	}
	if own.salvage != nil {
		if err := r.prepare(id, own); err != nil {
			return err
		}
	}

	if !r.Yes {
		flags := "--yes"
		if own.salvage != nil && len(own.others.damaged) > 0 { // see checkAlone
			flags += " --force"
		}
		fmt.Fprintf(r.Out, "\nNothing was changed. To make %s the only voter of a new generation, run this command again with %s.\n", own.name, flags)
		return nil
	}
	return r.reform(id, own)
}

// read returns the Raft log in dataDir, or what is left of it.
func (r Recovery) read(id *identity.Identity, dataDir string) (*voterLog, error) {
	intact, cause := r.readIntact(id, dataDir)
	if cause == nil {
		return intact, nil
	}

	s, gen, err := salvage(id, dataDir)
	if err != nil {
		return nil, err
	}
	_, hasNoLog := errors.AsType[*UsageError](cause)
	if hasNoLog && s.Copy == nil && len(s.Damage) == 0 {
		return nil, cause
	}
	return damagedLog(&voterLog{name: id.Name(), dir: dataDir, gen: gen}, s, cause)
}

// readIntact reads the Raft log in dataDir as the agent does.
func (r Recovery) readIntact(id *identity.Identity, dataDir string) (*voterLog, error) {
	dir := filepath.Join(dataDir, RaftDir)
	if _, err := os.Stat(filepath.Join(dir, "log")); err != nil {
		return nil, &UsageError{Text: dataDir + " has no Raft log", Hint: "run this command on a voter (only voters have a Raft log), or restore a snapshot into a new cluster"}
	}
	f := &voterLog{name: id.Name(), dir: dataDir}
	var err error
	if f.gen, err = id.LoadGeneration(filepath.Join(dir, GenerationFile)); err != nil {
		return nil, err
	}
	stores, err := consensus.OpenStoresWith(dir, LogEvidence(dataDir, id, f.gen), r.Logger)
	if err != nil {
		return nil, err
	}
	f.copy, err = consensus.ReadCopy(stores)
	if errors.Is(err, consensus.ErrNoCluster) {
		err = &UsageError{Text: dataDir + " has an empty Raft log: this node was never a voter", Hint: "run this command on a voter, or restore a snapshot into a new cluster"}
	}
	return f, errors.Join(err, stores.Close())
}

// check prints the report, and returns an error if recovering here would lose more data than
// necessary.
func (r Recovery) check(ctx context.Context, id *identity.Identity, own *voterLog) error {
	fence, err := id.LoadGeneration(filepath.Join(r.DataDir, GenerationFile))
	if err != nil {
		return err
	}
	copies := []*voterLog{own}
	for _, dir := range r.PeerDirs {
		peer, err := identity.Load(filepath.Join(dir, "identity"))
		if err != nil {
			return fmt.Errorf("--peer-dir %s: %w", dir, err)
		}
		if peer.ClusterID() != id.ClusterID() {
			return &UsageError{Text: fmt.Sprintf("--peer-dir %s belongs to a different cluster", dir)}
		}
		f, err := r.read(peer, dir)
		if err != nil {
			return fmt.Errorf("--peer-dir %s: %w", dir, err)
		}
		copies = append(copies, f)
	}
	r.printReport(copies)
	own.others = r.findReachable(ctx, id, own)
	if ctx.Err() != nil {
		return errInterrupted
	}
	if fence.Newer(own.gen) {
		return fmt.Errorf("the cluster was re-formed by %s at %s: this Raft log belongs to an earlier generation and "+
			"can no longer be used", fence.Node, fence.At.UTC().Format(time.RFC3339))
	}
	if !slices.ContainsFunc(own.copy.Members, func(m consensus.Member) bool { return m.Name == own.name && m.Voter }) {
		return &UsageError{Text: "this node is not a voter, so its Raft log may be missing the latest entries", Hint: "run this command on a voter"}
	}
	for _, other := range copies[1:] {
		if other.gen.Newer(own.gen) || other.gen.Number == own.gen.Number && other.copy.NewerThan(own.copy) {
			if !r.Force {
				return &UsageError{Text: fmt.Sprintf("the Raft log of %s is more recent than this node's log; run the recovery on that node", other.name), Hint: "use --force to continue here and lose the entries that only that node has"}
			}
		}
	}
	voters := len(own.voters(id))
	if own.salvage != nil {
		return r.checkAlone(own.others, voters)
	}
	if (1+len(own.others.intact))*2 > voters && voters > 1 && !r.Force {
		return &UsageError{Text: "a majority of the voters is reachable, so the cluster can recover by itself", Hint: `run "skein status" to see why the cluster has not recovered; use --force to recover it anyway`}
	}
	return nil
}

// findReachable queries the other voters at their last known addresses, and returns those that are
// in the same generation as own.
func (r Recovery) findReachable(ctx context.Context, id *identity.Identity, own *voterLog) (others otherVoters) {
	id.SetGeneration(own.gen)
	voters := own.voters(id)
	for _, p := range id.Peers() {
		if !slices.Contains(voters, p.Name) {
			continue
		}
		queryCtx, cancel := context.WithTimeout(ctx, voterQueryTimeout)
		reply, err := id.QueryGeneration(queryCtx, p.Addr.String(), identity.TCPDialer())
		cancel()
		switch {
		case err != nil:
			fmt.Fprintf(r.Out, "%s is unreachable at %s.\n", p.Name, p.Addr)
		case reply.Epoch.Lineage != own.gen.Lineage:
			fmt.Fprintf(r.Out, "%s is reachable at %s, but is in generation %d.\n", p.Name, p.Addr, reply.Epoch.Number)
		case hasDamagedLog(ctx, id, p):
			others.damaged = append(others.damaged, p.Name)
			fmt.Fprintf(r.Out, "%s is reachable at %s, but its Raft log is damaged.\n", p.Name, p.Addr)
		default:
			others.intact = append(others.intact, p.Name)
			fmt.Fprintf(r.Out, "%s is reachable at %s.\n", p.Name, p.Addr)
		}
	}
	return others
}

// printReport prints a summary of each log, and reports which changes may be lost.
func (r Recovery) printReport(copies []*voterLog) {
	own := copies[0]
	for _, f := range copies {
		voters := []string{}
		for _, m := range f.copy.Members {
			if m.Voter {
				voters = append(voters, m.Name)
			}
		}
		written := "unknown"
		if !f.copy.Written.IsZero() {
			written = f.copy.Written.UTC().Format(time.RFC3339)
		}
		fmt.Fprintf(r.Out, "%s (%s)\n  last entry   %d of term %d, written %s\n  snapshot     up to %d\n  epoch        %d\n  voters       %s\n  objects      %s\n",
			f.name, f.dir, f.copy.LastIndex, f.copy.LastTerm, written, f.copy.Snapshot, f.gen.Number, strings.Join(voters, ", "), objectCounts(f.copy.Store))
		if f.salvage != nil {
			printSalvage(r.Out, f)
		}
	}
	var unseen []string
	for _, m := range own.copy.Members {
		if m.Voter && !slices.ContainsFunc(copies, func(f *voterLog) bool { return f.name == m.Name }) {
			unseen = append(unseen, m.Name)
		}
	}
	if own.salvage != nil && len(unseen) == 0 {
		return // see printLoss
	}
	fmt.Fprintf(r.Out, "\nChanges after entry %d may be lost", own.copy.LastIndex)
	if len(unseen) > 0 {
		fmt.Fprintf(r.Out, " if they are only on %s, including acknowledged changes (those stored by a majority of the voters)", strings.Join(unseen, " and "))
	}
	fmt.Fprintln(r.Out, ".\nEarlier changes that were never acknowledged may take effect.")
}

func objectCounts(store *state.Store) string {
	n := map[string]int{}
	for _, row := range store.List(state.AllKinds, "", "") {
		n[row.Key.Kind]++
	}
	var out []string
	for kind, count := range n {
		out = append(out, fmt.Sprintf("%d %s", count, kind))
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}

// reform writes the new generation to new stores and then swaps them in. The old stores are
// archived.
func (r Recovery) reform(id *identity.Identity, own *voterLog) error {
	now := time.Now()
	ca, err := loadAuthority(own.copy.Store, id.SealingKey())
	if err != nil {
		return fmt.Errorf("load the cluster's CA to sign the new generation: %w", err)
	}
	gen, err := identity.BeginGeneration(ca, own.gen, own.name, now)
	if err != nil {
		return err
	}
	keys := make([]byte, 32)
	_, _ = rand.Read(keys) // never fails
	txn, lost, err := reformTxn(own, keys, now)
	if err != nil {
		return err
	}
	fresh, raft := filepath.Join(r.DataDir, reformedDir), filepath.Join(r.DataDir, RaftDir)
	if err := os.RemoveAll(fresh); err != nil {
		return fmt.Errorf("remove an unfinished recovery: %w", err)
	}
	stores, err := consensus.OpenStores(fresh, r.Logger)
	if err != nil {
		return err
	}
	index, err := consensus.Reform(own.copy, stores, own.name, gen.Lineage, txn)
	if err = errors.Join(err, stores.Close()); err != nil {
		return err
	}
	if err := identity.SaveGeneration(filepath.Join(fresh, GenerationFile), gen); err != nil {
		return err
	}
	// If the remaining steps are interrupted, the next start completes them.
	previous := filepath.Join(r.DataDir, archiveDir(own.gen))
	if own.salvage == nil {
		err = archiveLog(r.DataDir, own.gen)
	} else {
		previous, err = keepDamagedLog(r.DataDir, own.gen, now)
	}
	if err != nil {
		return err
	}
	if err := os.Rename(fresh, raft); err != nil {
		return fmt.Errorf("move the new Raft log into place: %w", err)
	}
	if err := errors.Join(consensus.SyncDirs(r.DataDir), identity.SaveGeneration(filepath.Join(r.DataDir, GenerationFile), gen), id.SetGossipKeys([][]byte{keys})); err != nil {
		return err
	}
	fmt.Fprintf(r.Out, "\n%s is now the only voter of generation %d, which starts at entry %d.", own.name, gen.Number, index)
	if previous != "" {
		fmt.Fprintf(r.Out, " The previous Raft log is in %s.", previous)
	}
	fmt.Fprintln(r.Out)
	for _, name := range own.others.damaged {
		fmt.Fprintf(r.Out, "%s rejoins with an empty Raft log. Check its disk too, because status will not report the damage again.\n", name)
	}
	printLost(r.Out, lost)
	printWaitingVolumes(r.Out, own.copy.Store, lost)
	return nil
}

// printLost lists the nodes that a recovery marked as lost. It suggests one command per node,
// because "skein node rm" accepts only one.
func printLost(w io.Writer, lost []string) {
	if len(lost) == 0 {
		return
	}
	fmt.Fprintf(w, "Marked %s as lost. Pods on lost nodes are recreated elsewhere. A lost node that returns "+
		"rejoins with an empty Raft log. To remove lost nodes permanently, run:\n", strings.Join(lost, " and "))
	for _, name := range lost {
		fmt.Fprintf(w, "  skein node rm %s\n", name)
	}
}

// loadAuthority reads the cluster's CA from store and unseals its key.
func loadAuthority(store *state.Store, sealing []byte) (*identity.Authority, error) {
	row, ok := store.Get(state.Key{Kind: object.KindAuthority, Name: object.AuthorityName})
	if !ok {
		return nil, errors.New("not found in the Raft log")
	}
	obj, err := object.Decode[object.Authority](row)
	if err != nil {
		return nil, err
	}
	key, err := identity.Unseal(sealing, obj.Spec.SealedKey, identity.SealAuthority)
	if err != nil {
		return nil, err
	}
	return identity.ParseAuthority(obj.Spec.Certificate, key, rand.Reader)
}

// reformTxn returns the first transaction of a new generation and the names of the other voters.
// The transaction replaces the gossip key, so that nodes of the old generation can no longer gossip
// with this node. It also marks the other voters as lost: by running the recovery, the operator has
// confirmed that they are.
func reformTxn(own *voterLog, key []byte, now time.Time) (*logv1.Txn, []string, error) {
	at := metav1.Time{Time: now.Truncate(time.Second)}
	txn := &logv1.Txn{}
	put := func(obj object.Object, row *state.Row) error {
		op, err := object.Put(obj, row.Version)
		if err == nil {
			txn.Ops = append(txn.Ops, op)
		}
		return err
	}
	store := own.copy.Store
	if row, ok := store.Get(state.Key{Kind: object.KindKeyring, Name: object.KeyringName}); ok {
		ring, err := object.Decode[object.Keyring](row)
		if err != nil {
			return nil, nil, err
		}
		ring.Spec.Keys = []object.SealKey{{Key: key, Created: at}}
		if err := put(ring, row); err != nil {
			return nil, nil, err
		}
	}
	var lost []string
	for _, m := range own.copy.Members {
		row, ok := store.Get(state.Key{Kind: object.KindNode, Name: m.Name})
		rejoins := slices.Contains(own.others.damaged, m.Name) // it still runs its Pods
		if m.Name == own.name || !m.Voter || !ok || rejoins {
			continue
		}
		n, err := object.Decode[corev1.Node](row)
		if err != nil {
			return nil, nil, err
		}
		n.Status.Conditions = slices.DeleteFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == corev1.NodeReady })
		n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{
			Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: object.ReasonNodeLost,
			Message: "marked as lost when the cluster was re-formed on " + own.name, LastHeartbeatTime: at, LastTransitionTime: at,
		})
		if err := put(n, row); err != nil {
			return nil, nil, err
		}
		lost = append(lost, m.Name)
	}
	return txn, lost, nil
}
