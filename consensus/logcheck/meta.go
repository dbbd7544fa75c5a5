package logcheck

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/types"

	"github.com/skein-dev/skein/consensus/boltfile"
	"github.com/skein-dev/skein/consensus/logscan"
)

// Keys in the stable store. The raft library defines the first three.
const (
	KeyTerm      = "CurrentTerm"
	KeyVoteTerm  = "LastVoteTerm"
	KeyCandidate = "LastVoteCand"
	// KeyVotesFrom is the index that the log must reach before the node votes again. It is set in
	// the stores that replace damaged ones.
	KeyVotesFrom = "VotesFrom"
)

// readMeta reads the list of segments and the stable store. It returns false if they are damaged.
func (c *checker) readMeta(hasSegments bool) (bool, error) {
	data, err := os.ReadFile(filepath.Join(c.dir, LogName, metadb.FileName))
	isNew := !hasSegments && !c.evidence.Existed && c.mark == Watermark{} && c.required == logscan.Position{}
	if errors.Is(err, fs.ErrNotExist) && isNew {
		return true, nil
	}
	if isOperationalError(err) {
		return false, err
	}
	if errors.Is(err, fs.ErrNotExist) && !hasSegments {
		c.lost("all files in %s are missing", filepath.Join(c.dir, LogName))
		return false, nil
	}

	if err == nil {
		err = c.parseMeta(data)
	}
	if err == nil && hasSegments && len(c.state.Segments) == 0 {
		err = errors.New("it lists no segments")
	}
	if err != nil {
		c.lost("%s: %v", metadb.FileName, withoutPath(err))
	}
	return err == nil, nil
}

func (c *checker) parseMeta(data []byte) error {
	db, err := boltfile.Parse(data)
	if err != nil {
		return err
	}
	if db.LostMeta && !c.hasMark {
		return errors.New("a meta page is invalid, so the last vote may be lost")
	}
	if db.LostMeta {
		c.Warnings = append(c.Warnings, metadb.FileName+": a meta page is invalid")
	}

	lists := db.Buckets[metadb.MetaBucket]
	c.Stable = db.Buckets[metadb.StableBucket]
	if lists == nil || c.Stable == nil {
		return errors.New("a bucket is missing")
	}
	if text, ok := lists[metadb.MetaKey]; ok {
		if decodeStrictly(text, &c.state) != nil || !isConsistent(c.state) {
			return errors.New("the list of segments is invalid")
		}
	}
	return c.checkStable()
}

// isConsistent reports whether the library could have written a list of segments.
func isConsistent(state types.PersistentState) bool {
	for i, s := range state.Segments {
		isTail := i == len(state.Segments)-1
		if s.Codec != wal.CodecBinaryV1 || s.BaseIndex == 0 || s.MinIndex < s.BaseIndex || s.SealTime.IsZero() != isTail {
			return false
		}
		if isTail {
			return state.NextSegmentID == s.ID+1
		}

		next := state.Segments[i+1]
		if s.MinIndex > s.MaxIndex || next.BaseIndex != s.MaxIndex+1 || next.MinIndex != next.BaseIndex {
			return false
		}
	}
	return false
}

// checkStable compares the term and the vote with the watermark.
func (c *checker) checkStable() error {
	for _, key := range []string{KeyTerm, KeyVoteTerm, KeyVotesFrom} {
		if value, ok := c.Stable[key]; ok && len(value) != 8 {
			return fmt.Errorf("the value of %s is invalid", key)
		}
	}

	now := c.Watermark()
	candidateChanged := now.VoteTerm == c.mark.VoteTerm && c.mark.VoteSum != 0 && now.VoteSum != c.mark.VoteSum
	switch {
	case now.Term < c.mark.Term:
		return fmt.Errorf("the term is %d, but had reached %d", now.Term, c.mark.Term)
	case now.VoteTerm < c.mark.VoteTerm, now.VoteTerm > now.Term, candidateChanged:
		return errors.New("the last vote is lost")
	case c.mark.VotesFrom != 0 && now.VotesFrom != c.mark.VotesFrom:
		return fmt.Errorf("the value of %s has changed", KeyVotesFrom)
	}
	return nil
}

func (r *Report) number(key string) uint64 {
	if value := r.Stable[key]; len(value) == 8 {
		return binary.LittleEndian.Uint64(value)
	}
	return 0
}

// Watermark returns the watermark of intact stores, except for the last entry.
func (r *Report) Watermark() Watermark {
	return Watermark{
		Snapshot: r.Snapshot, Term: r.number(KeyTerm), VoteTerm: r.number(KeyVoteTerm),
		VotesFrom: r.number(KeyVotesFrom), VoteSum: logscan.Checksum(r.Stable[KeyCandidate]),
	}
}
