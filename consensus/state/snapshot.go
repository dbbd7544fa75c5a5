package state

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// maxRecord limits the size of an object in a snapshot, so that a corrupt length cannot exhaust
// memory.
const maxRecord = 64 << 20

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Snapshot is a point-in-time set of rows. It costs one pointer per row.
type Snapshot struct {
	index   uint64
	storeID string
	rows    []*Row
}

// Snapshot takes references to all rows. That blocks the store's writer for about 15 ns per row.
// Writing the snapshot afterward does not block the writer.
func (s *Store) Snapshot() *Snapshot {
	s.mu.RLock()
	defer s.mu.RUnlock()
	snap := &Snapshot{index: s.index, storeID: s.storeID, rows: s.collect(Selector{Kind: AllKinds})}
	s.guard.check(snap.rows...)
	return snap
}

// Index returns the index of the last entry in the snapshot.
func (s *Snapshot) Index() uint64 { return s.index }

// Write writes the snapshot in the format described at log.v1.SnapshotHeader. Equal stores produce
// identical bytes.
func (s *Snapshot) Write(w io.Writer) error {
	slices.SortFunc(s.rows, func(a, b *Row) int { return a.Key.Compare(b.Key) })
	buffered := bufio.NewWriterSize(w, 64<<10)
	sum := crc32.New(castagnoli)
	out := io.MultiWriter(buffered, sum)
	header := &logv1.SnapshotHeader{Index: s.index, Objects: uint64(len(s.rows)), Epoch: s.storeID}
	if _, err := protodelim.MarshalTo(out, header); err != nil {
		return fmt.Errorf("write snapshot header: %w", err)
	}
	var record []byte // reused for all rows
	for _, row := range s.rows {
		o := row.Object()
		var err error
		record = binary.AppendUvarint(record[:0], uint64(proto.Size(o)))
		if record, err = (proto.MarshalOptions{UseCachedSize: true}).MarshalAppend(record, o); err == nil {
			_, err = out.Write(record)
		}
		if err != nil {
			return fmt.Errorf("write snapshot of %s: %w", row.Key, err)
		}
	}
	if _, err := buffered.Write(sum.Sum(nil)); err != nil {
		return fmt.Errorf("write snapshot checksum: %w", err)
	}
	if err := buffered.Flush(); err != nil {
		return fmt.Errorf("write snapshot: %w", err)
	}
	return nil
}

// WriteSnapshot writes a snapshot of the current state. See Snapshot.
func (s *Store) WriteSnapshot(w io.Writer) error {
	return s.Snapshot().Write(w)
}

// Restore replaces the store's contents with the snapshot in r, which it reads to EOF. All watches
// fire and all streams get a Reset. If the snapshot is corrupt, Restore returns an error and leaves
// the store unchanged.
func (s *Store) Restore(r io.Reader) error {
	in := &checksumReader{r: bufio.NewReaderSize(r, 64<<10)}
	limits := protodelim.UnmarshalOptions{MaxSize: maxRecord}
	var header logv1.SnapshotHeader
	if err := limits.UnmarshalFrom(in, &header); err != nil {
		return fmt.Errorf("read snapshot header: %w", noEOF(err))
	}
	tables := make(map[string]*table)
	for i := range header.GetObjects() {
		var o logv1.Object
		if err := limits.UnmarshalFrom(in, &o); err != nil {
			return fmt.Errorf("read snapshot object %d of %d: %w", i+1, header.GetObjects(), noEOF(err))
		}
		row := RowOf(&o)
		t := tables[row.Key.Kind]
		if t == nil {
			t = newTable(row.Key.Kind)
			tables[row.Key.Kind] = t
		}
		row.Key.Kind = t.kind // share one string among all rows
		t.put(row)
	}
	if err := in.verify(); err != nil {
		return err
	}
	s.replace(header.GetIndex(), header.GetEpoch(), tables)
	return nil
}

func (s *Store) replace(index uint64, epoch string, tables map[string]*table) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.index = index
	s.storeID = epoch
	s.tables = tables
	s.ring.reset(index)
	s.guard.reset(s.collect(Selector{Kind: AllKinds}))
	s.newGeneration()
}

// checksumReader computes the checksum of exactly the bytes that were read through it.
type checksumReader struct {
	r   *bufio.Reader
	sum uint32
	buf [1]byte
}

func (s *checksumReader) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	s.sum = crc32.Update(s.sum, castagnoli, p[:n])
	return n, err
}

func (s *checksumReader) ReadByte() (byte, error) {
	b, err := s.r.ReadByte()
	if err == nil {
		s.buf[0] = b
		s.sum = crc32.Update(s.sum, castagnoli, s.buf[:])
	}
	return b, err
}

// verify reads and compares the checksum, which must be followed by EOF.
func (s *checksumReader) verify() error {
	want := s.sum
	var tail [4]byte
	if _, err := io.ReadFull(s.r, tail[:]); err != nil {
		return fmt.Errorf("read snapshot checksum: %w", noEOF(err))
	}
	if stored := binary.BigEndian.Uint32(tail[:]); stored != want {
		return fmt.Errorf("snapshot is corrupt: stored checksum is %08x, computed %08x", stored, want)
	}
	if _, err := s.r.ReadByte(); !errors.Is(err, io.EOF) {
		return errors.New("snapshot is corrupt: unexpected data after the checksum")
	}
	return nil
}

// noEOF converts io.EOF to io.ErrUnexpectedEOF, so that truncation is not mistaken for a normal
// end.
func noEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
