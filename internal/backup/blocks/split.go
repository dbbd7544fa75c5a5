package blocks

import (
	"archive/tar"
	"errors"
	"io"
)

// SplitTar passes a tar file to sink as blocks of at most size bytes. The data of each member starts
// a block, so a file yields the same blocks wherever it is in the archive.
func SplitTar(r io.Reader, size int, key *Key, sink Sink) error {
	s := &splitter{key: key, sink: sink, block: make([]byte, 0, size)}
	in := io.TeeReader(r, s)
	for members := tar.NewReader(in); ; {
		_, err := members.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if err := s.cut(); err != nil {
			return err
		}
	}
	if _, err := io.Copy(io.Discard, in); err != nil {
		return err
	}
	return s.cut()
}

type splitter struct {
	key   *Key
	sink  Sink
	block []byte
	err   error // sticky, because a caller of io.ReadFull can miss an error
}

func (s *splitter) Write(b []byte) (int, error) {
	for rest := b; len(rest) > 0 && s.err == nil; {
		n := min(len(rest), cap(s.block)-len(s.block))
		s.block = append(s.block, rest[:n]...)
		rest = rest[n:]
		if len(s.block) == cap(s.block) {
			s.err = s.cut()
		}
	}
	return len(b), s.err
}

func (s *splitter) cut() error {
	if len(s.block) == 0 || s.err != nil {
		return s.err
	}
	data := s.block
	s.block = s.block[:0]
	id := s.key.Sum(data)
	if !s.sink.Has(id) {
		if err := s.sink.Put(id, data); err != nil {
			return err
		}
	}
	return s.sink.Append(id, len(data))
}
