package consensustest

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"time"

	"github.com/hashicorp/raft"
)

// journal is a file of records. Each has a length and a checksum, so that a reader can detect a
// torn write.
type journal struct {
	process *process
	name    string
}

const recordHeaderSize = 8

// open calls each for every intact record in order, and truncates the file after the last one.
func (j journal) open(each func(record []byte) error) error {
	data, ok := j.process.read(j.name)
	if !ok {
		return j.write(nil) // create the file
	}
	at := 0
	for len(data)-at >= recordHeaderSize {
		size := int(binary.LittleEndian.Uint32(data[at:]))
		sum := binary.LittleEndian.Uint32(data[at+4:])
		if size > len(data)-at-recordHeaderSize || crc32.ChecksumIEEE(data[at+recordHeaderSize:at+recordHeaderSize+size]) != sum ||
			size == 0 && sum == 0 && at > 0 { // zeros
			break
		}
		if size > 0 {
			if err := each(data[at+recordHeaderSize : at+recordHeaderSize+size]); err != nil {
				return err
			}
		}
		at += recordHeaderSize + size
	}
	return j.process.truncate(j.name, at)
}

// write appends a record and syncs it. If the sync fails, the record is discarded and the next one
// overwrites it.
func (j journal) write(record []byte) error {
	out := make([]byte, recordHeaderSize, recordHeaderSize+len(record))
	binary.LittleEndian.PutUint32(out, uint32(len(record)))
	binary.LittleEndian.PutUint32(out[4:], crc32.ChecksumIEEE(record))
	before, err := j.process.add(j.name, append(out, record...))
	if err != nil {
		return err
	}
	if err := j.process.sync(j.name); err != nil {
		j.process.drop(j.name, before)
		return err
	}
	return nil
}

// Record types in the log's journal.
const (
	recordEntries = iota
	recordHeadCut // deletes all entries before an index
	recordTailCut // deletes all entries after an index
)

var errRecord = errors.New("malformed record with a valid checksum")

func encodeEntries(logs []*raft.Log) []byte {
	out := []byte{recordEntries}
	for _, l := range logs {
		out = binary.AppendUvarint(out, l.Index)
		out = binary.AppendUvarint(out, l.Term)
		out = append(out, byte(l.Type))
		out = binary.AppendVarint(out, l.AppendedAt.UnixNano())
		out = appendBytes(out, l.Data)
		out = appendBytes(out, l.Extensions)
	}
	return out
}

func appendBytes(out, b []byte) []byte {
	return append(binary.AppendUvarint(out, uint64(len(b))), b...)
}

// reader decodes a record.
type reader struct {
	rest []byte
	bad  bool
}

func (r *reader) uvarint() uint64 {
	v, n := binary.Uvarint(r.rest)
	r.skip(n)
	return v
}

func (r *reader) varint() int64 {
	v, n := binary.Varint(r.rest)
	r.skip(n)
	return v
}

func (r *reader) bytes() []byte {
	size := r.uvarint()
	if r.bad || size > uint64(len(r.rest)) {
		r.bad = true
		return nil
	}
	out := r.rest[:size:size]
	r.rest = r.rest[size:]
	return out
}

func (r *reader) skip(n int) {
	if n <= 0 || n > len(r.rest) {
		r.bad = true
		r.rest = nil
		return
	}
	r.rest = r.rest[n:]
}

func (r *reader) log() *raft.Log {
	l := &raft.Log{Index: r.uvarint(), Term: r.uvarint()}
	if len(r.rest) > 0 {
		l.Type = raft.LogType(r.rest[0])
	}
	r.skip(1)
	l.AppendedAt = time.Unix(0, r.varint())
	l.Data = r.bytes()
	l.Extensions = r.bytes()
	return l
}
