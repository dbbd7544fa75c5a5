// Package snapshotfile defines the file format of cluster snapshots, which is shared by the agent
// and by the CLI's offline commands. The agent decides what a snapshot contains and how it is
// restored.
//
// A file starts with the line "skein snapshot", followed by frames. A frame consists of a type
// letter, the payload's length and CRC-32C as four big-endian bytes each, and the payload. The
// first frame (H) is a skein.v1.SnapshotHeader. Each data frame (D) is a gzip stream of
// log.v1.Object records, each prefixed with its length as a varint. The last frame (E) is the
// SHA-256 of everything before it, and must end the file.
package snapshotfile

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// File format versions. A sealed file needs its own version, because a build that supports only the
// first would mistake passphrase-encrypted Secrets for those of another cluster.
const (
	Format       = 1
	FormatSealed = 2 // the header has a seal
)

const (
	magic     = "skein snapshot\n"
	chunkSize = 1 << 20 // uncompressed bytes per data frame; a single object may exceed it
	maxFrame  = 16 << 20
	maxChunk  = 32 << 20 // uncompressed, to guard against decompression bombs
)

// Frame types.
const (
	frameHeader = 'H'
	frameData   = 'D'
	frameEnd    = 'E'
)

// Errors for invalid files. After any of them, the caller must discard all objects that it has
// read.
var (
	ErrNoSnapshot = errors.New("not a skein snapshot")
	ErrTruncated  = errors.New("snapshot is truncated")
	ErrCorrupt    = errors.New("snapshot is corrupt or was modified: checksum mismatch")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Writer writes a snapshot.
type Writer struct {
	w       io.Writer
	sum     hash.Hash
	pending bytes.Buffer
}

// NewWriter starts a snapshot. It sets the header's format.
func NewWriter(w io.Writer, header *skeinv1.SnapshotHeader) (*Writer, error) {
	s := &Writer{w: w, sum: sha256.New()}
	header.Format = Format
	if header.GetSeal() != nil {
		header.Format = FormatSealed
	}
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(header)
	if err != nil {
		return nil, fmt.Errorf("encode snapshot header: %w", err)
	}
	if err := s.write([]byte(magic)); err != nil {
		return nil, err
	}
	return s, s.frame(frameHeader, data)
}

// Add writes one object.
func (s *Writer) Add(o *logv1.Object) error {
	if _, err := protodelim.MarshalTo(&s.pending, o); err != nil {
		return fmt.Errorf("encode snapshot object: %w", err)
	}
	if s.pending.Len() < chunkSize {
		return nil
	}
	return s.flush()
}

// Close finishes the snapshot, which is invalid without it. It does not close the underlying
// writer.
func (s *Writer) Close() error {
	if err := s.flush(); err != nil {
		return err
	}
	return s.frame(frameEnd, s.sum.Sum(nil))
}

func (s *Writer) flush() error {
	if s.pending.Len() == 0 {
		return nil
	}
	var compressed bytes.Buffer
	z := gzip.NewWriter(&compressed)
	_, err := s.pending.WriteTo(z)
	if err = errors.Join(err, z.Close()); err != nil {
		return fmt.Errorf("compress snapshot: %w", err)
	}
	return s.frame(frameData, compressed.Bytes())
}

func (s *Writer) frame(kind byte, payload []byte) error {
	head := binary.BigEndian.AppendUint32([]byte{kind}, uint32(len(payload)))
	head = binary.BigEndian.AppendUint32(head, crc32.Checksum(payload, castagnoli))
	return s.write(append(head, payload...))
}

func (s *Writer) write(b []byte) error {
	s.sum.Write(b)
	if _, err := s.w.Write(b); err != nil {
		return fmt.Errorf("write the snapshot: %w", err)
	}
	return nil
}

// Read reads a whole snapshot and calls each, if it is not nil, for every object in order. It
// returns ErrNoSnapshot, ErrTruncated or ErrCorrupt for an invalid file, and also fails on a newer
// format. each may be called before an error is detected, so do not act on any object until Read
// has returned.
func Read(r io.Reader, each func(*logv1.Object) error) (*skeinv1.SnapshotHeader, error) {
	in := &reader{r: bufio.NewReader(r), sum: sha256.New()}
	prefix := make([]byte, len(magic))
	if _, err := io.ReadFull(in, prefix); err != nil || string(prefix) != magic {
		return nil, ErrNoSnapshot
	}
	kind, payload, err := in.frame()
	if err != nil {
		return nil, err
	}
	header := &skeinv1.SnapshotHeader{}
	if kind != frameHeader || proto.Unmarshal(payload, header) != nil {
		return nil, ErrCorrupt
	}
	if header.GetFormat() > FormatSealed {
		return header, fmt.Errorf("snapshot has format %d, but this build supports up to %d: upgrade skein", header.GetFormat(), FormatSealed)
	}
	found := uint64(0)
	for {
		want := in.sum.Sum(nil)
		switch kind, payload, err = in.frame(); {
		case err != nil:
			return header, err
		case kind == frameEnd:
			return header, in.end(header, payload, want, found)
		case kind != frameData:
			return header, ErrCorrupt
		}
		n, err := readObjects(payload, each)
		if err != nil {
			return header, err
		}
		found += n
	}
}

type reader struct {
	r   *bufio.Reader
	sum hash.Hash
}

func (r *reader) Read(b []byte) (int, error) {
	n, err := r.r.Read(b)
	r.sum.Write(b[:n])
	return n, err
}

func (r *reader) frame() (kind byte, payload []byte, err error) {
	var head [9]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, nil, readError(err)
	}
	length := binary.BigEndian.Uint32(head[1:])
	if length > maxFrame {
		return 0, nil, ErrCorrupt
	}
	var buf bytes.Buffer // grows with the actual data, not the declared length
	if _, err := io.CopyN(&buf, r, int64(length)); err != nil {
		return 0, nil, readError(err)
	}
	if crc32.Checksum(buf.Bytes(), castagnoli) != binary.BigEndian.Uint32(head[5:]) {
		return 0, nil, ErrCorrupt
	}
	return head[0], buf.Bytes(), nil
}

func readError(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return ErrTruncated
	}
	return fmt.Errorf("read the snapshot: %w", err)
}

// end verifies the final frame and the object count in the header.
func (r *reader) end(header *skeinv1.SnapshotHeader, sum, want []byte, found uint64) error {
	declared := uint64(0)
	for _, n := range header.GetCounts() {
		declared += n
	}
	if _, err := r.r.ReadByte(); !errors.Is(err, io.EOF) || !bytes.Equal(sum, want) || declared != found {
		return ErrCorrupt
	}
	return nil
}

func readObjects(compressed []byte, each func(*logv1.Object) error) (uint64, error) {
	z, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return 0, ErrCorrupt
	}
	in := bufio.NewReader(io.LimitReader(z, maxChunk))
	limits := protodelim.UnmarshalOptions{MaxSize: maxChunk}
	for n := uint64(0); ; n++ {
		o := &logv1.Object{}
		err := limits.UnmarshalFrom(in, o)
		switch {
		case errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF):
			return n, nil
		case err != nil:
			return n, ErrCorrupt
		}
		if each == nil {
			continue
		}
		if err := each(o); err != nil {
			return n, err
		}
	}
}
