package archive

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"os"

	"google.golang.org/protobuf/proto"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A frameReader reads a segment file. It keeps the file open only during a read, because a query
// merges more streams than a process may have open files.
type frameReader struct {
	path  string
	ahead int    // bytes to read at once
	off   int64  // file offset of buf
	buf   []byte // never overwritten, so returned frames stay valid
}

// next returns the next frame. It returns io.EOF at the end of the file, if the file was evicted,
// and at a damaged frame, such as one that a power failure has cut off.
func (r *frameReader) next() ([]byte, error) {
	if err := r.fill(frameHeader); err != nil {
		return nil, err
	}
	size := int(binary.BigEndian.Uint32(r.buf))
	if size <= 0 || size > maxFrame {
		return nil, io.EOF
	}
	end := frameHeader + size
	if err := r.fill(end); err != nil {
		return nil, err
	}
	data := r.buf[frameHeader:end]
	if crc32.ChecksumIEEE(data) != binary.BigEndian.Uint32(r.buf[4:]) {
		return nil, io.EOF
	}
	r.buf = r.buf[end:]
	r.off += int64(end)
	return data, nil
}

func (r *frameReader) fill(n int) error {
	if len(r.buf) >= n {
		return nil
	}
	f, err := os.Open(r.path)
	if errors.Is(err, fs.ErrNotExist) {
		return io.EOF
	}
	if err != nil {
		return err
	}
	defer f.Close()
	buf := make([]byte, max(n+frameHeader, r.ahead))
	got, err := f.ReadAt(buf, r.off)
	r.buf = buf[:got]
	if got >= n {
		return nil
	}
	return err
}

// readSource returns the source in a segment file, or io.EOF if it is missing or damaged.
func readSource(path string) (*skeinv1.HistorySource, error) {
	data, err := (&frameReader{path: path, ahead: 1 << 10}).next()
	if err != nil {
		return nil, err
	}
	source := &skeinv1.HistorySource{}
	if proto.Unmarshal(data, source) != nil {
		return nil, io.EOF
	}
	return source, nil
}

// readLast returns the time of the last line in a segment file, or 0 if it has none.
func readLast(path string) (last int64, err error) {
	r := frameReader{path: path, ahead: BlockSize}
	for i := 0; ; i++ {
		data, err := r.next()
		if errors.Is(err, io.EOF) {
			return last, nil
		}
		if err != nil {
			return 0, err
		}
		if i > 0 && len(data) > blockHeader {
			last = Block(data).last()
		}
	}
}

// writeAt writes data to a file, which it creates if necessary. It does not sync: the replica on
// another node covers a power failure.
func writeAt(path string, data []byte, off int64) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(data, off)
	return errors.Join(err, f.Close())
}
