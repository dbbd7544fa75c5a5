package grouparchive

import (
	"archive/tar"
	"bufio"
	"encoding/json"
	"errors"
	"io"
	"time"

	"github.com/klauspost/compress/zstd"
)

// partSize is the size of the parts of an archive. Write holds one part in memory.
const partSize = 4 << 20

// Write writes a group archive to w. It calls archive for each member, in file order, to write that
// member's archive. If index has no other members, Write writes only the main archive.
func Write(w io.Writer, index Index, archive func(Member, io.Writer) error) error {
	if len(index.Others) == 0 {
		return archive(index.Main, w)
	}
	if err := writeFrame(w, index.write); err != nil {
		return err
	}
	for _, m := range index.Others {
		err := writeFrame(w, func(t *tar.Writer) error {
			parts := bufio.NewWriterSize(&partWriter{tar: t, member: m}, partSize)
			if err := archive(m, parts); err != nil {
				return err
			}
			return parts.Flush()
		})
		if err != nil {
			return err
		}
	}
	return archive(index.Main, w)
}

// write writes the index as the first entry of a file.
func (x *Index) write(t *tar.Writer) error {
	x.Format = format
	if err := x.validate(); err != nil {
		return err
	}
	body, err := json.MarshalIndent(x, "", "  ")
	if err != nil {
		return err
	}
	return writeEntry(t, indexFile, append(body, '\n'), x.Main.Moment)
}

// writeFrame writes tar entries as one zstd frame. It omits the end-of-archive marker: the main
// archive supplies it.
func writeFrame(w io.Writer, entries func(*tar.Writer) error) error {
	frame, err := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(windowSize), zstd.WithZeroFrames(true))
	if err != nil {
		return err
	}
	return errors.Join(entries(tar.NewWriter(frame)), frame.Close())
}

func entryHeader(name string, size int, at time.Time) *tar.Header {
	return &tar.Header{Name: name, Typeflag: tar.TypeReg, Mode: 0o600, Size: int64(size), ModTime: at.Truncate(time.Second), Format: tar.FormatPAX}
}

func writeEntry(t *tar.Writer, name string, body []byte, at time.Time) error {
	if err := t.WriteHeader(entryHeader(name, len(body), at)); err != nil {
		return err
	}
	if _, err := t.Write(body); err != nil {
		return err
	}
	return t.Flush()
}

// A partWriter turns each write into one tar entry.
type partWriter struct {
	tar    *tar.Writer
	member Member
	parts  int
}

func (p *partWriter) Write(b []byte) (int, error) {
	p.parts++
	if err := writeEntry(p.tar, partName(p.member, p.parts), b, p.member.Moment); err != nil {
		return 0, err
	}
	return len(b), nil
}
