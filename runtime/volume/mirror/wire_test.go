package mirror

import (
	"bytes"
	"testing"
)

func FuzzFrameReader(f *testing.F) {
	for _, seed := range append(Requests(regionSize), bytes.Repeat([]byte{0xff}, headerSize)) {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		var encoded []byte
		for r := (frameReader{src: bytes.NewReader(input)}); ; {
			next, err := r.next()
			if cap(r.buf) > 2*maxData {
				t.Fatalf("the reader allocated %d bytes", cap(r.buf))
			}
			if err != nil {
				break
			}
			encoded = next.append(encoded)
			if c, err := next.change(regionSize); err == nil && (c.off < 0 || c.n <= 0 || c.off+c.n > regionSize) {
				t.Fatalf("accepted %d bytes at offset %d", c.n, c.off)
			}
		}
		if !bytes.HasPrefix(input, encoded) {
			t.Fatalf("the frames encode as %x", encoded)
		}
	})
}
