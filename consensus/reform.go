package consensus

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Copy is the content of one node's Raft stores, read while no Node has them open.
type Copy struct {
	LastIndex, LastTerm uint64 // last log entry, or the snapshot if it is later
	Term                uint64 // the node's current term
	Snapshot            uint64 // index of the latest snapshot; 0 if none
	Members             []Member
	Written             time.Time // time of the latest snapshot or entry; zero if unknown
	// Store is the result of applying the whole log. That may include uncommitted entries, because
	// a single copy of the log does not show which of its last entries were committed.
	Store *state.Store

	config raft.Configuration
}

// NewerThan reports whether c has a later (term, index) than other. Among copies with the same
// store ID, the newest contains every acknowledged write that any of them contains.
func (c *Copy) NewerThan(other *Copy) bool {
	return c.LastTerm > other.LastTerm || c.LastTerm == other.LastTerm && c.LastIndex > other.LastIndex
}

// ReadCopy reads stores without modifying them. It returns ErrNoCluster if they are empty.
func ReadCopy(stores *Stores) (c *Copy, err error) {
	defer func() {
		if p := recover(); p != nil { // an entry written by a newer build
			c = nil
			err = fmt.Errorf("read the log: %v", p)
		}
	}()
	c = &Copy{Store: state.New()}
	stateMachine := &fsm{store: c.Store, codec: newCodec()}
	if err := c.readSnapshot(stores.Snapshots, stateMachine); err != nil {
		return nil, err
	}
	last, err := stores.Log.LastIndex()
	if err != nil {
		return nil, fmt.Errorf("find the end of the log: %w", err)
	}
	for index := c.Snapshot + 1; index <= last; index++ {
		var entry raft.Log
		if err := stores.Log.GetLog(index, &entry); err != nil {
			return nil, fmt.Errorf("read log entry %d: %w", index, err)
		}
		switch entry.Type {
		case raft.LogCommand:
			stateMachine.Apply(&entry)
		case raft.LogConfiguration:
			c.config = raft.DecodeConfiguration(entry.Data)
		}
		c.LastIndex = index
		c.LastTerm = entry.Term
		if entry.AppendedAt.After(c.Written) {
			c.Written = entry.AppendedAt
		}
	}
	if c.LastIndex == 0 {
		return nil, ErrNoCluster
	}
	if c.Term, err = stores.Stable.GetUint64(stableTerm); err != nil {
		return nil, fmt.Errorf("read the term: %w", err)
	}
	c.Members = membersOf(c.config)
	return c, nil
}

// membersOf returns the members of a configuration, sorted by name.
func membersOf(config raft.Configuration) (members []Member) {
	for _, s := range config.Servers {
		members = append(members, Member{Name: string(s.ID), Voter: s.Suffrage == raft.Voter})
	}
	slices.SortFunc(members, func(a, b Member) int { return strings.Compare(a.Name, b.Name) })
	return members
}

func (c *Copy) readSnapshot(store raft.SnapshotStore, stateMachine *fsm) error {
	metas, err := store.List() // newest first
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	var errs []error
	for _, meta := range metas {
		_, r, err := store.Open(meta.ID)
		if err == nil {
			err = stateMachine.Restore(r)
			_ = r.Close() // read-only
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("read snapshot %s: %w", meta.ID, err))
			continue
		}
		c.Snapshot = meta.Index
		c.LastIndex = meta.Index
		c.LastTerm = meta.Term
		c.config = meta.Configuration
		return nil
	}
	return errors.Join(errs...)
}

// stableTerm is the key under which raft stores the current term.
var stableTerm = []byte("CurrentTerm")

// Reform writes a new cluster, with the named node as its only member, into empty stores. The new
// cluster treats all entries of c as committed, and adds one entry that sets the store ID and
// applies txn. Reform returns the index of that entry. c must not be used afterward.
//
// Like raft.RecoverCluster, Reform drops the old members by writing a snapshot. The difference is
// that Reform writes to separate stores, so a power loss leaves the old stores intact.
func Reform(c *Copy, dst *Stores, name, epoch string, txn *logv1.Txn) (uint64, error) {
	if last, err := dst.Log.LastIndex(); err != nil || last != 0 {
		return 0, errors.Join(errors.New("re-form the cluster: the destination stores are not empty"), err)
	}
	index := c.LastIndex + 1
	term := max(c.LastTerm, c.Term) + 1
	entry := &logv1.Entry{Epoch: epoch}
	if txn != nil {
		entry.Txns = []*logv1.Txn{txn}
	}
	if err := errors.Join(c.Store.ApplyEntry(index, entry)...); err != nil {
		return 0, fmt.Errorf("re-form the cluster: %w", err)
	}
	if err := dst.Stable.SetUint64(stableTerm, term); err != nil {
		return 0, fmt.Errorf("write the term: %w", err)
	}
	singleVoter := raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter, ID: raft.ServerID(name), Address: raft.ServerAddress(name),
	}}}
	_, transport := raft.NewInmemTransport(raft.ServerAddress(name)) // Create needs a transport to encode addresses
	sink, err := dst.Snapshots.Create(1, index, term, singleVoter, index, transport)
	if err != nil {
		return 0, fmt.Errorf("write the snapshot: %w", err)
	}
	if err := (&fsmSnapshot{rows: c.Store.Snapshot()}).Persist(sink); err != nil {
		return 0, errors.Join(fmt.Errorf("write the snapshot: %w", err), sink.Cancel())
	}
	if err := sink.Close(); err != nil {
		return 0, fmt.Errorf("write the snapshot: %w", err)
	}
	return index, nil
}

// SyncDirs syncs each directory, so that its entries survive a power loss.
func SyncDirs(dirs ...string) error {
	var errs []error
	for _, dir := range dirs {
		errs = append(errs, atomicfile.SyncDir(filepath.Clean(dir)))
	}
	return errors.Join(errs...)
}
