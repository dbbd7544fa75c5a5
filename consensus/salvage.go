package consensus

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skein-dev/skein/consensus/logscan"
	"github.com/skein-dev/skein/consensus/state"
)

// A Salvage is the newest state that can be verified in Raft stores that may be damaged.
type Salvage struct {
	// Copy is nil if no state is readable. It has no Members if no file names them.
	Copy *Copy
	// Base is the file on which the log's entries were applied, or "" if the log was read from its start.
	Base      string
	BaseIndex uint64

	// Newest is the highest index that any file mentions, and NewestAt the time of the newest readable entry.
	Newest   uint64
	NewestAt time.Time

	// Damage lists the signs that the Raft log has lost entries.
	Damage []string
	// Unusable lists the snapshots and the state copy that were tried, and are damaged.
	Unusable []string
}

// A base is a state on which log entries can be applied.
type base struct {
	path    string
	index   uint64
	term    uint64
	written time.Time
	members []Member
	isCopy  bool
	restore func(*state.Store) error
}

// A logSurvey summarizes the verified entries of a log.
type logSurvey struct {
	runs         [][2]uint64 // the first and the last index of each run without a gap
	term         uint64
	written      time.Time
	members      []Member
	membersIndex uint64
}

// ReadSalvage reads the Raft stores in dir and the state copy at copyPath, which counts only if it is of
// the given generation. It changes no file, and either path may be missing.
func ReadSalvage(dir, copyPath string, generation uint64) (*Salvage, error) {
	log, err := logscan.Scan(filepath.Join(dir, "log"))
	if err != nil {
		return nil, err
	}
	survey, err := surveyLog(log)
	if err != nil {
		return nil, err
	}

	s := &Salvage{Newest: log.LastIndex(), NewestAt: survey.written}
	for _, damage := range log.Damage() {
		s.Damage = append(s.Damage, damage.String())
	}

	bases := append(listSnapshots(filepath.Join(dir, "snapshots")), base{restore: func(*state.Store) error { return nil }})
	for _, b := range bases {
		s.Newest = max(s.Newest, b.index)
	}
	bases = append(bases, s.readCopyHeader(copyPath, generation)...)

	// The later base needs fewer entries, and has the later members.
	slices.SortFunc(bases, func(a, b base) int {
		return cmp.Or(cmp.Compare(survey.reach(b.index), survey.reach(a.index)), cmp.Compare(b.index, a.index))
	})
	for _, b := range bases {
		store := state.New()
		if err := b.restore(store); err != nil {
			s.Unusable = append(s.Unusable, err.Error())
			continue
		}
		return s, s.replay(store, b, log, survey)
	}
	return s, nil
}

// readCopyHeader returns the state copy as a base, if it may be usable.
func (s *Salvage) readCopyHeader(path string, generation uint64) []base {
	header, err := ReadStateCopyHeader(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		s.Unusable = append(s.Unusable, err.Error())
		return nil
	case header.Generation != generation:
		return nil
	}

	if header.Index > s.Newest {
		finding := fmt.Sprint("the Raft log ends at entry ", s.Newest)
		if s.Newest == 0 {
			finding = "the Raft log has no readable entry"
		}
		s.Damage = append(s.Damage, fmt.Sprintf("%s, but the second copy of the state has entry %d", finding, header.Index))
		s.Newest = header.Index
	}
	restore := func(store *state.Store) error {
		_, err := readStateCopy(path, store)
		return err
	}
	return []base{{path: path, index: header.Index, term: header.Term, written: header.Written, members: header.Members, isCopy: true, restore: restore}}
}

// replay applies the entries that follow a base without a gap.
func (s *Salvage) replay(store *state.Store, b base, log *logscan.Log, survey *logSurvey) error {
	c := &Copy{
		Store: store, LastIndex: b.index, LastTerm: b.term, Term: max(b.term, survey.term), Written: b.written, Members: b.members,
	}
	if !b.isCopy {
		c.Snapshot = b.index
	}
	if survey.membersIndex > b.index || c.Members == nil {
		c.Members = survey.members
	}

	codec := newCodec()
	for entry, err := range log.Entries(b.index + 1) {
		if err != nil {
			return err
		}
		if entry.Index != c.LastIndex+1 {
			break
		}
		if err := applyVerified(store, codec, entry); err != nil {
			return err
		}

		c.LastIndex = entry.Index
		c.LastTerm = entry.Term
		if !entry.AppendedAt.IsZero() {
			c.Written = entry.AppendedAt
		}
	}

	if c.LastIndex > 0 {
		s.Copy = c
		s.Base = b.path
		s.BaseIndex = b.index
	}
	return nil
}

// applyVerified applies an entry whose checksum is correct. Only a newer build can have written one that fails.
func applyVerified(store *state.Store, codec *codec, entry *raft.Log) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("read the log: %v", p)
		}
	}()
	(&fsm{store: store, codec: codec}).Apply(entry)
	return nil
}

func surveyLog(log *logscan.Log) (*logSurvey, error) {
	s := &logSurvey{}
	for entry, err := range log.Entries(0) {
		if err != nil {
			return nil, err
		}

		if last := len(s.runs) - 1; last >= 0 && s.runs[last][1]+1 == entry.Index {
			s.runs[last][1] = entry.Index
		} else {
			s.runs = append(s.runs, [2]uint64{entry.Index, entry.Index})
		}

		s.term = max(s.term, entry.Term)
		if entry.AppendedAt.After(s.written) {
			s.written = entry.AppendedAt
		}
		if entry.Type == raft.LogConfiguration {
			s.members = membersOf(raft.DecodeConfiguration(entry.Data))
			s.membersIndex = entry.Index
		}
	}
	return s, nil
}

// reach returns the last index that follows index without a gap.
func (s *logSurvey) reach(index uint64) uint64 {
	for _, run := range s.runs {
		if run[0] <= index+1 && index < run[1] {
			return run[1]
		}
	}
	return index
}

// listSnapshots returns the complete snapshots in dir. Their meta.json has no checksum, so only the members
// are taken from it. The directory's name has the rest.
func listSnapshots(dir string) (bases []base) {
	entries, _ := os.ReadDir(dir) // an unreadable directory has no usable snapshot
	for _, entry := range entries {
		var b base
		var millis int64
		_, err := fmt.Sscanf(entry.Name(), "%d-%d-%d", &b.term, &b.index, &millis)
		if err != nil || strings.HasSuffix(entry.Name(), tmpSuffix) {
			continue
		}

		b.path = filepath.Join(dir, entry.Name(), "state.bin")
		b.written = time.UnixMilli(millis)
		b.restore = func(store *state.Store) error { return restoreSnapshot(b.path, store) }

		var meta raft.SnapshotMeta
		text, _ := os.ReadFile(filepath.Join(dir, entry.Name(), "meta.json")) // then it does not decode either
		if json.Unmarshal(text, &meta) == nil {
			b.members = membersOf(meta.Configuration)
		}
		bases = append(bases, b)
	}
	return bases
}

func restoreSnapshot(path string, store *state.Store) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()

	if err := decompressFrom(file, store.Restore); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}
