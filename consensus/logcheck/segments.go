package logcheck

import (
	"slices"

	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/skein-dev/skein/consensus/logscan"
)

// checkSegments compares the segment files with their list, and finds the end of the log.
func (c *checker) checkSegments(all *logscan.Log) {
	isListed := func(s *logscan.Segment) bool {
		return slices.ContainsFunc(c.state.Segments, func(info types.SegmentInfo) bool { return segment.FileName(info) == s.Name })
	}
	var listed []logscan.Segment
	for _, info := range c.state.Segments {
		name := segment.FileName(info)
		var s *logscan.Segment
		if i := slices.IndexFunc(all.Segments, func(s logscan.Segment) bool { return s.Name == name }); i >= 0 {
			s = &all.Segments[i]
			listed = append(listed, *s)
		} else {
			// A missing segment still hides the deleted entries at the end of the one before it.
			listed = append(listed, logscan.Segment{Name: name, ID: info.ID, BaseIndex: info.BaseIndex})
		}

		if info.SealTime.IsZero() {
			c.checkTail(info, s)
		} else {
			c.checkSealed(info, s)
		}
	}
	c.Log = all.With(listed)

	// The library lists a segment before it creates the file, and deletes the files that are not listed.
	for _, s := range all.Segments {
		isNewest := s.ID+1 >= c.state.NextSegmentID
		if isNewest && !isListed(&s) && c.last.Before(s.Last) {
			c.lost("%s does not list %s, which has the newest entries", metadb.FileName, s.Name)
		}
	}
}

// checkSealed checks a segment that was complete before the next one was created. s is nil if its
// file is missing.
func (c *checker) checkSealed(info types.SegmentInfo, s *logscan.Segment) {
	c.requiredIndex = max(c.requiredIndex, info.MaxIndex)
	if s == nil {
		c.found("%s is missing", segment.FileName(info))
		return
	}

	// The entries after MaxIndex were deleted, so the term may be too high.
	c.last = logscan.Position{Term: s.Last.Term, Index: info.MaxIndex}
	complete := s.IndexStart != 0 && s.Last.Index >= info.MaxIndex
	switch {
	case len(s.Damage) > 0:
		c.found("%v", s.Damage[0])
	case !complete:
		c.found("%v", logscan.Damage{File: s.Name, Offset: s.End, Reason: "the rest of the file is damaged or missing"})
	case uint64(s.IndexStart) != info.IndexStart:
		c.lost("%s: the description of %s is invalid", metadb.FileName, s.Name)
	}
}

// checkTail checks the segment that receives the writes. A power loss can leave it without a file,
// or with a torn last write.
func (c *checker) checkTail(info types.SegmentInfo, s *logscan.Segment) {
	if info.MinIndex > info.BaseIndex { // the library deletes a segment whose entries are all compacted
		c.requiredIndex = max(c.requiredIndex, info.MinIndex)
	}
	if s == nil {
		return
	}

	c.Tail = s
	if s.Last.Index != 0 {
		c.last = s.Last
	}
	switch {
	case s.Unreadable:
		c.lost("%v", s.Damage[len(s.Damage)-1])
	case len(s.Damage) > 0:
		c.found("%v", s.Damage[0])
	}
}
