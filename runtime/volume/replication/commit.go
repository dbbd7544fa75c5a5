package replication

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// The replicas of a group are committed in two phases. Each receiver first makes its changes
// durable in a file named preparedPrefix+token. The last receiver to do so then creates the commit
// record, a file named commitPrefix+token. A prepared file takes effect if and only if its commit
// record exists.
const (
	preparedPrefix = "prepared-" // in the directory of a replica
	commitPrefix   = ".commit-"  // in replicasDir
)

// errAborted is the result for the other members when one member of a group fails.
var errAborted = errors.New("another volume of the group was not replicated")

// commitRef identifies the group transfer that a connection belongs to.
type commitRef struct {
	Token string `json:"token"`
	Size  int    `json:"size"` // number of members
}

// groupCommit decides whether the updates of one group transfer take effect.
type groupCommit struct {
	store   *Store
	token   string
	decided chan struct{}

	mu      sync.Mutex
	missing int   // members that are not prepared yet
	err     error // set before decided is closed; nil means committed
	done    bool
}

// join returns the commit of a group transfer, and a function that the receiver must call when it
// is done. A member that leaves before the decision aborts the group.
func (s *Store) join(ref commitRef) (g *groupCommit, leave func(), err error) {
	if validateNames(ref.Token) != nil || strings.ContainsAny(ref.Token, `*?[\`) || ref.Size < 1 {
		return nil, nil, errProtocol
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	g = s.commits[ref.Token]
	if g == nil {
		g = &groupCommit{store: s, token: ref.Token, decided: make(chan struct{}), missing: ref.Size}
		s.commits[ref.Token] = g
	}
	// The sender completes the handshake with all members before it sends data, and gives up if any
	// handshake fails. If a member leaves early, a later member may create a new groupCommit for
	// the same token, but no member can then become prepared in it.
	return g, func() {
		_ = g.abort()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.commits, ref.Token)
	}, nil
}

// abort ends an undecided commit, and returns the decision.
func (g *groupCommit) abort() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.done {
		g.decide(errAborted)
	}
	return g.err
}

func (g *groupCommit) decide(err error) {
	g.err = err
	g.done = true
	close(g.decided)
}

// prepared reports that one member is prepared, and waits for the decision. It returns nil if
// the group is committed.
func (g *groupCommit) prepared(ctx context.Context) error {
	g.mu.Lock()
	g.missing--
	if g.missing == 0 && !g.done {
		g.store.step("commit the group")
		// If the write fails, the record may still exist. That is safe, because no member removes
		// its prepared file without checking for the record.
		g.decide(atomicfile.Write(g.store.commitRecord(g.token), nil))
	}
	g.mu.Unlock()
	select {
	case <-g.decided:
	case <-ctx.Done():
	}
	return g.abort()
}

func (s *Store) commitRecord(token string) string {
	return filepath.Join(s.dir, replicasDir, commitPrefix+token)
}

// resolve turns the prepared file of a replica into its redo file if the group was committed, and
// removes the file otherwise. The caller must have acquired the replica; this guarantees that the
// commit has been decided.
func (s *Store) resolve(id string) error {
	entries, err := os.ReadDir(s.replicaPath(id))
	if err != nil {
		return ignoreMissing(err)
	}
	for _, e := range entries {
		token, prepared := strings.CutPrefix(e.Name(), preparedPrefix)
		if !prepared {
			continue
		}
		s.step("resolve")
		_, err := os.Lstat(s.commitRecord(token))
		if err == nil {
			err = os.Rename(s.replicaPath(id, e.Name()), s.replicaPath(id, redoFile))
		} else if ignoreMissing(err) == nil {
			err = os.Remove(s.replicaPath(id, e.Name()))
		}
		if err == nil {
			err = atomicfile.SyncDir(s.replicaPath(id))
		}
		if err == nil {
			err = s.dropRecord(token)
		}
		if err != nil {
			return fmt.Errorf("resolve the group commit of volume %s: %w", id, err)
		}
	}
	return nil
}

// dropRecord removes a commit record if no prepared file depends on it.
func (s *Store) dropRecord(token string) error {
	// Another member may have renamed its prepared file without having synced yet.
	replicas, err := os.ReadDir(filepath.Join(s.dir, replicasDir))
	if err != nil {
		return err
	}
	var renamed []string
	for _, e := range replicas {
		if !e.IsDir() {
			continue
		}
		if _, err := os.Lstat(s.replicaPath(e.Name(), preparedPrefix+token)); err == nil || ignoreMissing(err) != nil {
			return err
		}
		if _, err := os.Lstat(s.replicaPath(e.Name(), redoFile)); err == nil {
			renamed = append(renamed, e.Name())
		}
	}
	for _, id := range renamed {
		if err := ignoreMissing(atomicfile.SyncDir(s.replicaPath(id))); err != nil {
			return err
		}
	}
	return ignoreMissing(os.Remove(s.commitRecord(token)))
}
