package logscan

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"

	"github.com/hashicorp/raft"
)

// A segment file is a header followed by frames. A frame has a type in its first byte and a length
// or checksum in its second four bytes, and its payload is padded to a multiple of eight bytes.
//
// Each write is a batch: entry frames, an index frame if the write seals the segment, and a commit
// frame with the checksum of the batch. The first batch includes the header.
const (
	fileHeaderSize  = 32
	frameHeaderSize = 8

	frameEntry  = 1
	frameIndex  = 2
	frameCommit = 3

	indexEntrySize = 4
)

// A Segment is the content of one file.
type Segment struct {
	Name      string
	ID        uint64
	BaseIndex uint64 // index of its first entry

	// These fields describe the intact batches at the start of the file.
	End        int64    // offset of their end
	Sums       []uint32 // the Checksum of each entry
	IndexStart int64    // offset of the index; 0 unless they seal the segment

	Last   Position // last verified entry, which may follow damage; zero if there is none
	Used   int64    // size of the file without trailing zeros
	Damage []Damage
	// Unreadable is set if the disk failed to read a part of the file after the last verified
	// entry, so more entries may have followed.
	Unreadable bool

	lastBadBlock int64 // end of the last block that the disk failed to read
}

// Checksum returns the checksum of an encoded entry, as in Segment.Sums.
func Checksum(data []byte) uint32 { return crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)) }

// entry is a decoded entry. Its slices refer to the content of the file.
type entry struct {
	log     raft.Log
	encoded []byte
}

func (e *entry) clone() *raft.Log {
	log := e.log
	log.Data = bytes.Clone(log.Data)
	log.Extensions = bytes.Clone(log.Extensions)
	return &log
}

// batch is one write whose checksum is correct.
type batch struct {
	entries    []entry
	end        int
	indexStart int // 0 if there is no index
	indexed    int // number of entries in the index
}

// parse sets the fields that describe data, and calls visit for each verified entry until it
// returns false.
//
// A write starts only after the previous one was synced. An intact batch therefore proves that all
// bytes before it were once intact too, while a torn write can only be followed by the remains of
// other torn writes.
func (s *Segment) parse(data []byte, visit func(entry) bool) {
	s.Used = int64(usedSize(data))
	next := s.BaseIndex
	end := 0 // of the last accepted batch
	intact := true

	for offset := 0; int64(offset) < s.Used; {
		b, ok := s.parseBatch(data, offset)
		if ok && offset == end {
			ok = s.continues(&b, next)
		} else if ok {
			ok = s.resumes(&b, next)
		}
		if !ok {
			offset += frameHeaderSize
			continue
		}

		if offset != end {
			intact = false
			s.Damage = append(s.Damage, Damage{File: s.Name, Offset: int64(end), Reason: lostEntries(next, b.entries[0].log.Index-1)})
		}
		for _, e := range b.entries {
			if intact {
				s.Sums = append(s.Sums, Checksum(e.encoded))
			}
			s.Last = Position{Term: e.log.Term, Index: e.log.Index}
			next = e.log.Index + 1
			if !visit(e) {
				return
			}
		}
		if intact {
			s.End = int64(b.end)
			s.IndexStart = int64(b.indexStart)
		}
		end = b.end
		if b.indexStart != 0 {
			return
		}
		offset = end
	}
	s.Unreadable = s.lastBadBlock > int64(end)
}

// continues reports whether b is the write after the one that ended before the entry next.
func (s *Segment) continues(b *batch, next uint64) bool {
	if len(b.entries) > 0 && b.entries[0].log.Index != next {
		return false
	}
	return b.indexStart == 0 || uint64(b.indexed) == next-s.BaseIndex+uint64(len(b.entries))
}

// resumes reports whether b, which follows unreadable bytes, was written after the entries before
// next. Otherwise it is stale: releases up to 0.6.0 continued to write at the point of damage, and
// left the later batches in the file. The node has since received those entries again, or has
// written others in a higher term.
func (s *Segment) resumes(b *batch, next uint64) bool {
	if len(b.entries) == 0 {
		return false
	}
	first := &b.entries[0].log
	return first.Index > next && first.Term >= s.Last.Term
}

// parseBatch returns the batch that starts at an offset, if there is an intact one.
func (s *Segment) parseBatch(data []byte, start int) (b batch, ok bool) {
	offset := start
	if start == 0 {
		if !s.matchesHeader(data) {
			return b, false
		}
		offset = fileHeaderSize
	}

	for len(data)-offset >= frameHeaderSize {
		kind := binary.LittleEndian.Uint32(data[offset:]) // includes three reserved zero bytes
		value := binary.LittleEndian.Uint32(data[offset+4:])
		if kind == frameCommit {
			b.end = offset + frameHeaderSize
			isEmpty := len(b.entries) == 0 && b.indexStart == 0
			return b, !isEmpty && Checksum(data[start:offset]) == value
		}

		offset += frameHeaderSize
		if b.indexStart != 0 || uint64(value) > uint64(len(data)-offset) {
			return b, false
		}
		payload := data[offset : offset+int(value)]
		switch kind {
		case frameIndex:
			b.indexStart = offset
			b.indexed = len(payload) / indexEntrySize
		case frameEntry:
			if !b.add(payload) {
				return b, false
			}
		default:
			return b, false
		}
		offset += (len(payload) + frameHeaderSize - 1) / frameHeaderSize * frameHeaderSize
	}
	return b, false
}

// add appends an encoded entry, and reports whether it is valid and has the next index.
func (b *batch) add(encoded []byte) bool {
	e, ok := decodeEntry(encoded)
	if !ok {
		return false
	}
	if n := len(b.entries); n > 0 && e.log.Index != b.entries[n-1].log.Index+1 {
		return false
	}
	b.entries = append(b.entries, e)
	return true
}

// matchesHeader reports whether data starts with the header of this segment and not of another.
func (s *Segment) matchesHeader(data []byte) bool {
	if len(data) < fileHeaderSize {
		return false
	}
	return binary.LittleEndian.Uint64(data[8:]) == s.BaseIndex && binary.LittleEndian.Uint64(data[16:]) == s.ID
}

// decodeEntry decodes an entry. The library's decoder panics on some invalid input.
func decodeEntry(encoded []byte) (e entry, ok bool) {
	rest := encoded
	ok = true
	number := func() uint64 {
		value, n := binary.Uvarint(rest)
		if n <= 0 {
			ok = false
			return 0
		}
		rest = rest[n:]
		return value
	}
	field := func() []byte {
		size := number()
		if size > uint64(len(rest)) {
			ok = false
		}
		if !ok || size == 0 {
			return nil
		}
		value := rest[:size]
		rest = rest[size:]
		return value
	}

	e.encoded = encoded
	e.log.Index = number()
	e.log.Term = number()
	e.log.Type = raft.LogType(number())
	e.log.Data = field()
	e.log.Extensions = field()
	hasSuccessor := e.log.Index+1 != 0
	return e, ok && hasSuccessor && e.log.AppendedAt.UnmarshalBinary(rest) == nil
}

// usedSize returns the length of data without its trailing zeros.
func usedSize(data []byte) int {
	var zeros [512]byte
	for bytes.HasSuffix(data, zeros[:]) {
		data = data[:len(data)-len(zeros)]
	}
	return len(bytes.TrimRight(data, "\x00"))
}
