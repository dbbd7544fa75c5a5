package grouparchive

import (
	"archive/tar"
	"bytes"
	"io"
	"path"
	"strings"

	"github.com/klauspost/compress/zstd"
)

// A FrameSource is a reader that has some of its data in compressed form.
type FrameSource interface {
	// WriteFrames writes the unread data as zstd frames. No Read may follow.
	WriteFrames(w io.Writer, encoder *zstd.Encoder) error
}

// Compress turns a decompressed file back into one that a Reader accepts, by restoring its frames.
// It also accepts the archive of a single volume. After an error, the output is incomplete. If
// plain is a FrameSource, the main archive has many frames.
func Compress(w io.Writer, plain io.Reader) error {
	frame, err := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		return err
	}
	var raw bytes.Buffer // the padding of an entry, and the header of the next
	entries := tar.NewReader(io.TeeReader(plain, &raw))
	for previous, padding := "", 0; ; {
		h, err := entries.Next()
		if err != nil {
			return truncated(err)
		}
		if _, err := frame.Write(raw.Next(padding)); err != nil {
			return err
		}
		name := frameOf(h.Name)
		if previous != "" && name != previous {
			if err := frame.Close(); err != nil {
				return err
			}
			frame.Reset(w)
		}
		if name == "" {
			break
		}
		if _, err := io.Copy(io.Discard, entries); err != nil { //nolint:gosec // G110: plain is already decompressed
			return err
		}
		if _, err := frame.Write(raw.Next(raw.Len())); err != nil {
			return err
		}
		previous = name
		padding = int(-h.Size & 511)
	}
	if source, ok := plain.(FrameSource); ok {
		return writeMainFrames(w, frame, raw.Bytes(), source)
	}
	if _, err := io.Copy(struct{ io.Writer }{frame}, io.MultiReader(&raw, plain)); err != nil {
		return err
	}
	return frame.Close()
}

// writeMainFrames writes the main archive, of which head has been read from source.
func writeMainFrames(w io.Writer, encoder *zstd.Encoder, head []byte, source FrameSource) error {
	if _, err := w.Write(encoder.EncodeAll(head, nil)); err != nil {
		return err
	}

	err := source.WriteFrames(w, encoder)
	if err != nil {
		// Output that ends between two frames could pass for complete.
		_, _ = io.WriteString(w, rawFrameStart) // err is the cause of any failure
	}
	return err
}

// frameOf identifies the frame of an entry. It returns "" for the main archive.
func frameOf(name string) string {
	switch {
	case name == indexFile:
		return name
	case strings.HasPrefix(name, "group/"):
		return path.Dir(name)
	}
	return ""
}
