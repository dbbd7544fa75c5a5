package logcheck

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus/logscan"
)

// KeptSnapshots is the number of snapshots that are kept on disk.
const KeptSnapshots = 2

const snapshotNameFormat = "%d-%d-%d" // term, index and time in milliseconds

// A Snapshot identifies a snapshot on disk.
type Snapshot struct {
	logscan.Position
	Millis  uint64
	MetaSum uint32 // checksum of meta.json, which has none of its own
}

func (s Snapshot) name() string { return fmt.Sprintf(snapshotNameFormat, s.Term, s.Index, s.Millis) }

// parseSnapshotName reports false for other names, including those of unfinished snapshots.
func parseSnapshotName(name string) (s Snapshot, ok bool) {
	_, err := fmt.Sscanf(name, snapshotNameFormat, &s.Term, &s.Index, &s.Millis)
	return s, err == nil && s.name() == name
}

// IdentifySnapshot returns the identity of a complete snapshot of the stores in dir.
func IdentifySnapshot(dir, name string) (Snapshot, error) {
	s, ok := parseSnapshotName(name)
	if !ok {
		return s, fmt.Errorf("invalid snapshot name %q", name)
	}
	text, err := os.ReadFile(filepath.Join(dir, SnapshotsName, name, "meta.json"))
	s.MetaSum = logscan.Checksum(text)
	return s, err
}

// listSnapshots returns the snapshots that Raft may use, newest first. Older ones are being deleted.
func (c *checker) listSnapshots() ([]Snapshot, error) {
	entries, err := os.ReadDir(filepath.Join(c.dir, SnapshotsName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	var all []Snapshot
	for _, entry := range entries {
		s, ok := parseSnapshotName(entry.Name())
		if !ok {
			continue
		}
		if files, err := os.ReadDir(filepath.Join(c.dir, SnapshotsName, entry.Name())); err != nil || len(files) > 0 {
			all = append(all, s)
		}
	}
	slices.SortFunc(all, func(a, b Snapshot) int {
		return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Index, a.Index), cmp.Compare(b.Millis, a.Millis))
	})
	return all[:min(len(all), KeptSnapshots)], nil
}

// checkSnapshots finds the newest intact snapshot and the damaged ones.
func (c *checker) checkSnapshots() error {
	all, err := c.listSnapshots()
	if err != nil {
		return err
	}

	for _, s := range all {
		c.require(s.Position)
		meta, err := c.verifySnapshot(&s)
		if isOperationalError(err) {
			return err
		}
		if err != nil {
			c.found("snapshot %s: %v", s.name(), withoutPath(err))
			c.BadSnapshots = append(c.BadSnapshots, s.name())
		} else if c.Snapshot.Index == 0 {
			c.Snapshot = s
			c.snapshotMembers = meta.Configuration
		}
	}

	recorded := c.mark.Snapshot
	c.require(recorded.Position)
	if c.Snapshot.Before(recorded.Position) && !slices.Contains(c.BadSnapshots, recorded.name()) {
		c.found("snapshot %s is missing", recorded.name())
	}
	return nil
}

// snapshotMeta is the content of meta.json.
type snapshotMeta struct {
	raft.SnapshotMeta
	CRC []byte // of state.bin
}

// verifySnapshot reads a snapshot, and sets s.MetaSum.
func (c *checker) verifySnapshot(s *Snapshot) (*snapshotMeta, error) {
	dir := filepath.Join(c.dir, SnapshotsName, s.name())
	text, err := os.ReadFile(filepath.Join(dir, "meta.json"))
	if err != nil {
		return nil, err
	}
	s.MetaSum = logscan.Checksum(text)

	var meta snapshotMeta
	changed := s.name() == c.mark.Snapshot.name() && s.MetaSum != c.mark.Snapshot.MetaSum
	if changed || decodeStrictly(text, &meta) != nil || !meta.describes(s) {
		return nil, errors.New("meta.json is damaged")
	}

	file, err := os.Open(filepath.Join(dir, "state.bin"))
	if err != nil {
		return nil, err
	}
	defer file.Close()

	sum := crc64.New(crc64.MakeTable(crc64.ECMA))
	size, err := io.Copy(sum, file)
	if err != nil {
		return nil, err
	}
	if size != meta.Size || !bytes.Equal(sum.Sum(nil), meta.CRC) {
		return nil, errors.New("state.bin does not match its checksum")
	}
	return &meta, nil
}

func (m *snapshotMeta) describes(s *Snapshot) bool {
	isInvalid := func(server raft.Server) bool { return string(server.ID) != string(server.Address) }
	if m.Version != raft.SnapshotVersionMax || slices.ContainsFunc(m.Configuration.Servers, isInvalid) {
		return false
	}
	return m.ID == s.name() && m.Term == s.Term && m.Index == s.Index
}

// decodeStrictly rejects unknown fields, because they are the damaged names of known ones.
func decodeStrictly(text []byte, value any) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	return decoder.Decode(value)
}
