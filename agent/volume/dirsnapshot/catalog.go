package dirsnapshot

import (
	"slices"
	"strconv"
	"time"

	"github.com/skein-dev/skein/agent/volume/dirsnapshot/packs"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A catalog lists everything in the store. It is stored as JSON, so the names of its fields must not change.
type catalog struct {
	Trees     map[string]*tree `json:"trees,omitempty"`     // by the name of their directories in treesDir
	Snapshots []*snapshot      `json:"snapshots,omitempty"` // the oldest first
	Reverts   []*revert        `json:"reverts,omitempty"`
	Ended     []endedRevert    `json:"ended,omitempty"` // the oldest first
}

// A tree has the packs of one directory.
type tree struct {
	Namespace string `json:"namespace"`
	// Base is the index of the latest read. If that was interrupted, the index describes no state of the
	// directory.
	Base packs.Stream `json:"base,omitempty"`
	// Measured means that a read has been completed, so the directory was not too large.
	Measured   bool   `json:"measured,omitempty"`
	MountPoint string `json:"mountPoint,omitempty"` // of a host path at that time
	Garbage    bool   `json:"garbage,omitempty"`    // some blocks may be unneeded
	// Verified is when all blocks were last read. It is zero if damage is suspected.
	Verified time.Time `json:"verified,omitzero"`
	Unlisted time.Time `json:"unlisted,omitzero"` // since when the leader has not requested a base
}

func (t *tree) dropBase() {
	t.Base = nil
	t.Measured = false
	t.Garbage = true
}

type snapshot struct {
	ID        string    `json:"id"`
	Namespace string    `json:"namespace"`
	Members   []*member `json:"members"`
	Loss      string    `json:"loss,omitempty"`
	Unlisted  time.Time `json:"unlisted,omitzero"` // since when the leader has not listed it
	// Pinned means that it yields its space only to other programs, and after all other snapshots.
	Pinned bool `json:"pinned,omitempty"`
}

// A member is one directory of a snapshot.
type member struct {
	Name    string `json:"name"`
	Problem string `json:"problem,omitempty"` // why it has no Index
	Quiet   bool   `json:"quiet,omitempty"`
	Shared  bool   `json:"shared,omitempty"`
	Bytes   int64  `json:"bytes,omitempty"`
	place

	Tree  string       `json:"tree,omitempty"`
	Index packs.Stream `json:"index,omitempty"` // an encoded replication.Baseline
	// Later has states of the directory between two attempts of the revert that has set this one aside.
	Later []packs.Stream `json:"later,omitempty"`
}

// A place is where a directory is.
type place struct {
	Path   string   `json:"path,omitempty"`   // without symbolic links
	Volume string   `json:"volume,omitempty"` // ID
	IsFile bool     `json:"isFile,omitempty"`
	Disk   diskID   `json:"disk,omitzero"`
	Left   []rawStr `json:"left,omitempty"` // the relative paths that are not read or written
}

// A rawStr is a string that need not be UTF-8.
type rawStr string

func (s rawStr) MarshalText() ([]byte, error) { return []byte(strconv.Quote(string(s))), nil }

func (s *rawStr) UnmarshalText(text []byte) error {
	unquoted, err := strconv.Unquote(string(text))
	*s = rawStr(unquoted)
	return err
}

// A revert holds its directories, and protects its snapshots.
type revert struct {
	Request   string `json:"request"`
	Namespace string `json:"namespace"`
	Snapshot  string `json:"snapshot"`
	SetAside  string `json:"setAside,omitempty"`
	Holds     []hold `json:"holds"`
	// Message is the encoded DirectoryRevertRequest. It is set once files may have changed.
	Message []byte    `json:"message,omitempty"`
	Since   time.Time `json:"since"`
	// Listed means that a call to Sync has listed the revert. Unlisted means that the last one has not.
	Listed   bool `json:"listed,omitempty"`
	Unlisted bool `json:"unlisted,omitempty"`
}

func (r *revert) isWriting() bool { return len(r.Message) > 0 }

// An endedRevert must not write again.
type endedRevert struct {
	Request    string `json:"request"`
	Holds      []hold `json:"holds,omitempty"` // only of the latest few
	Superseded bool   `json:"superseded,omitempty"`
}

func find[T any](list []*T, match func(*T) bool) *T {
	if i := slices.IndexFunc(list, match); i >= 0 {
		return list[i]
	}
	return nil
}

func (c *catalog) snapshot(id string) *snapshot {
	return find(c.Snapshots, func(s *snapshot) bool { return s.ID == id })
}

func (c *catalog) revert(request string) *revert {
	return find(c.Reverts, func(r *revert) bool { return r.Request == request })
}

func (c *catalog) ended(request string) *endedRevert {
	if i := slices.IndexFunc(c.Ended, func(e endedRevert) bool { return e.Request == request }); i >= 0 {
		return &c.Ended[i]
	}
	return nil
}

// member returns nil if s is nil.
func (s *snapshot) member(name string) *member {
	if s == nil {
		return nil
	}
	return find(s.Members, func(m *member) bool { return m.Name == name })
}

func (m *member) isSaved() bool { return m != nil && m.Index != nil }

// lose removes the data of a member.
func (c *catalog) lose(s *snapshot, m *member, cause string) {
	if !m.isSaved() {
		return
	}
	c.Trees[m.Tree].Garbage = true
	*m = member{Name: m.Name, Problem: "its snapshot was lost: " + cause}
	s.Loss = cause
}

// results returns nil if s is nil.
func (s *snapshot) results() *skeinv1.TakenDirectories {
	if s == nil {
		return nil
	}

	taken := &skeinv1.TakenDirectories{}
	for _, m := range s.Members {
		taken.Directories = append(taken.Directories, m.result())
	}
	return taken
}

func (m *member) result() *skeinv1.DirectoryResult {
	return &skeinv1.DirectoryResult{Name: m.Name, Problem: m.Problem, Quiet: m.Quiet, Shared: m.Shared, Bytes: m.Bytes}
}

// isProtected reports whether a revert needs a snapshot.
func (c *catalog) isProtected(s *snapshot) bool {
	return slices.ContainsFunc(c.Reverts, func(r *revert) bool { return r.Snapshot == s.ID || r.SetAside == s.ID })
}

func (c *catalog) isReverting(namespace string) bool {
	return slices.ContainsFunc(c.Reverts, func(r *revert) bool { return r.Namespace == namespace })
}

func (c *catalog) isPartlyReverted(namespace string) bool {
	return slices.ContainsFunc(c.Reverts, func(r *revert) bool { return r.Namespace == namespace && r.isWriting() })
}

// removeSnapshots removes the snapshots that match.
func (c *catalog) removeSnapshots(match func(*snapshot) bool) {
	c.Snapshots = slices.DeleteFunc(c.Snapshots, func(s *snapshot) bool {
		if !match(s) {
			return false
		}
		for _, m := range s.Members {
			c.lose(s, m, "")
		}
		return true
	})
}

// membersIn returns the members whose data is in a tree, the oldest first.
func (c *catalog) membersIn(key string) (members []*member) {
	for _, s := range c.Snapshots {
		for _, m := range s.Members {
			if m.Tree == key && m.isSaved() {
				members = append(members, m)
			}
		}
	}
	return members
}

// latestIndex returns the best start for a read of a tree's directory, or nil.
func (c *catalog) latestIndex(key string) packs.Stream {
	if t := c.Trees[key]; t != nil && t.Base != nil {
		return t.Base
	}
	if members := c.membersIn(key); len(members) > 0 {
		return members[len(members)-1].Index
	}
	return nil
}
