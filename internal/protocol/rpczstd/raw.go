package rpczstd

import "io"

const (
	// rawFrameStart has the magic number, no options, and a window of rawBlockSize. See RFC 8878,
	// section 3.1.1.
	rawFrameStart = "\x28\xb5\x2f\xfd\x00\x38"
	rawBlockSize  = 128 << 10

	// minSampled is the size of the smallest message that may be sent as it is.
	minSampled = 32 << 10
	sampleSize = 4 << 10
)

// looksCompressed reports whether a sample of a large message has more than seven bits of collision
// entropy per byte. Archives, image layers and the frames of backups do.
func looksCompressed(p []byte) bool {
	if len(p) < minSampled {
		return false
	}

	var counts [256]int
	step := len(p) / sampleSize
	for i := range sampleSize {
		counts[p[i*step+i%step]]++ // a fixed step could hit the same field of every record
	}

	collisions := 0
	for _, n := range counts {
		collisions += n * n
	}
	return collisions < sampleSize*sampleSize>>7
}

// writeRawFrame writes a frame without compression. p is not empty.
func writeRawFrame(w io.Writer, p []byte) error {
	if _, err := io.WriteString(w, rawFrameStart); err != nil {
		return err
	}

	for len(p) > 0 {
		block := p[:min(len(p), rawBlockSize)]
		p = p[len(block):]
		header := len(block) << 3
		if len(p) == 0 {
			header |= 1 // the last block
		}

		if _, err := w.Write([]byte{byte(header), byte(header >> 8), byte(header >> 16)}); err != nil {
			return err
		}
		if _, err := w.Write(block); err != nil {
			return err
		}
	}
	return nil
}
