// Package logcheck decides whether a node's Raft stores are intact, without changing them. It
// accepts every state that a power loss can leave. See "Damage" in consensus/DESIGN.md.
package logcheck

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/types"

	"github.com/skein-dev/skein/consensus/logscan"
)

// Names within the directory of the stores.
const (
	LogName       = "log"
	SnapshotsName = "snapshots"
	WatermarkName = "watermark"
	// AbandonedName exists if the node has acted without the log, after it found damage.
	AbandonedName = "abandoned"
)

// Evidence is what a node's other files prove about its stores. The zero value proves nothing.
type Evidence struct {
	// Name is the node's name. If it is set, the stores must be fit for a Raft node: the term is not
	// below that of an entry, and a snapshot covers the entries before the log.
	Name string
	// Existed is set if the node has opened the stores before.
	Existed bool
	// Applied is an index that the node has applied from its own log.
	Applied uint64
	// Committed is an index that the cluster has committed. Only the log of a sole voter must have it.
	Committed uint64
}

// A Report is the result of a check.
type Report struct {
	// Findings describe the damage. The stores are intact if there are none.
	Findings []string
	// Repairable is set if there are findings, but nothing is lost: the term and the vote are intact,
	// and Log has all entries that follow Snapshot.
	Repairable bool
	// Warnings describe damage that has no effect, and that the next write replaces.
	Warnings []string

	Log          *logscan.Log     // the segments in use
	Tail         *logscan.Segment // nil if its file does not exist
	Stable       map[string][]byte
	Snapshot     Snapshot // the newest intact one; zero if there is none
	BadSnapshots []string // names
}

type checker struct {
	Report
	dir      string
	evidence Evidence
	mark     Watermark
	hasMark  bool

	state           types.PersistentState
	snapshotMembers raft.Configuration
	last            logscan.Position // end of the log, ignoring gaps

	// The stores have lost entries unless they reach required and requiredIndex.
	required      logscan.Position
	requiredIndex uint64
	irreparable   bool
}

// Check verifies the stores in dir, which need not exist. Damage is not an error. The caller must
// prevent concurrent writes, or else confirm the findings.
func Check(dir string, evidence Evidence) (*Report, error) {
	c := &checker{dir: dir, evidence: evidence}
	err := c.run()
	if logscan.IsMediumError(err) {
		c.lost("%v", err)
	} else if err != nil {
		return nil, fmt.Errorf("check the Raft log: %w", err)
	}

	if _, err := os.Lstat(filepath.Join(dir, AbandonedName)); err == nil {
		c.Repairable = false
		if len(c.Findings) == 0 {
			c.lost("it was damaged at an earlier start, and lacks the changes of volumes since then")
		}
	}
	return &c.Report, nil
}

func (c *checker) run() error {
	if err := c.readWatermark(); err != nil {
		return err
	}
	if err := c.checkSnapshots(); err != nil {
		return err
	}
	all, err := logscan.Scan(filepath.Join(c.dir, LogName))
	if err != nil {
		return err
	}
	if ok, err := c.readMeta(len(all.Segments) > 0); !ok {
		return err
	}

	c.checkSegments(all)
	c.checkRaftInvariants()
	if err := c.checkEnd(); err != nil {
		return err
	}
	if len(c.Findings) > 0 && !c.irreparable {
		c.Repairable, err = c.isComplete()
	}
	return err
}

// found records damage that the other files may make up for.
func (c *checker) found(format string, args ...any) {
	c.Findings = append(c.Findings, fmt.Sprintf(format, args...))
}

// lost records damage that cannot be repaired locally.
func (c *checker) lost(format string, args ...any) {
	c.found(format, args...)
	c.irreparable = true
}

func (c *checker) require(p logscan.Position) {
	if c.required.Before(p) {
		c.required = p
	}
}

func (c *checker) checkRaftInvariants() {
	if c.evidence.Name == "" {
		return
	}
	if term := c.number(KeyTerm); term < max(c.last.Term, c.Snapshot.Term) {
		c.lost("%s: the term is %d, which is below that of the last entry", metadb.FileName, term)
	}
	if c.last.Index == 0 || len(c.Findings) > 0 {
		return
	}
	if first := c.state.Segments[0].MinIndex; first > c.Snapshot.Index+1 {
		c.found("the log starts at entry %d, and the snapshot before it is missing", first)
	}
}

// checkEnd detects the loss of the last entries, which the log itself cannot tell from a torn write.
func (c *checker) checkEnd() error {
	c.require(c.mark.Log)
	end := max(c.last.Index, c.Snapshot.Index)

	// A log that replaces a damaged one is behind the evidence until it has caught up.
	if end >= c.number(KeyVotesFrom) {
		c.requiredIndex = max(c.requiredIndex, c.evidence.Applied)
		if c.evidence.Committed > end {
			sole, err := c.isSoleVoter()
			if err != nil {
				return err
			}
			if sole {
				c.requiredIndex = max(c.requiredIndex, c.evidence.Committed)
			}
		}
	}

	if c.last.Before(c.mark.Log) || end < c.requiredIndex {
		c.found("the log ends at entry %d, but had reached entry %d", c.last.Index, max(c.mark.Log.Index, c.requiredIndex))
	}
	return nil
}

// isSoleVoter reports whether no entry can be committed without this node.
func (c *checker) isSoleVoter() (bool, error) {
	members := c.snapshotMembers
	for entry, err := range c.Log.Entries(c.Snapshot.Index + 1) {
		if err != nil {
			return false, err
		}
		if entry.Type == raft.LogConfiguration {
			members = raft.DecodeConfiguration(entry.Data)
		}
	}

	var voters []string
	for _, server := range members.Servers {
		if server.Suffrage == raft.Voter {
			voters = append(voters, string(server.ID))
		}
	}
	return len(voters) == 1 && voters[0] == c.evidence.Name, nil
}

// isComplete reports whether the snapshot and the entries after it have all that the stores had.
func (c *checker) isComplete() (bool, error) {
	end := c.Snapshot.Position
	for entry, err := range c.Log.Entries(end.Index + 1) {
		if err != nil {
			return false, err
		}
		if entry.Index != end.Index+1 {
			return false, nil
		}
		end = logscan.Position{Term: entry.Term, Index: entry.Index}
	}
	return !end.Before(c.required) && end.Index >= c.requiredIndex, nil
}

// isOperationalError reports whether a system call failed for a reason other than damage, such as a
// lack of permissions or memory.
func isOperationalError(err error) bool {
	_, isErrno := errors.AsType[syscall.Errno](err)
	return isErrno && !errors.Is(err, fs.ErrNotExist) && !logscan.IsMediumError(err)
}

// withoutPath describes an error with only the base name of its file.
func withoutPath(err error) string {
	failed, ok := errors.AsType[*fs.PathError](err)
	switch {
	case !ok:
		return err.Error()
	case errors.Is(err, fs.ErrNotExist) && filepath.Base(failed.Path) == metadb.FileName:
		return "the file is missing"
	case errors.Is(err, fs.ErrNotExist):
		return filepath.Base(failed.Path) + " is missing"
	}
	return fmt.Sprintf("%s %s: %v", failed.Op, filepath.Base(failed.Path), failed.Err)
}
