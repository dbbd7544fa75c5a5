package rpczstd

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"io"
	"slices"
	"testing"
)

func TestCompressedDataIsSentAsItIs(t *testing.T) {
	random := make([]byte, 2*rawBlockSize+1)
	rand.Read(random)
	text := base64.StdEncoding.AppendEncode(nil, random)

	var c Compressor
	for name, tt := range map[string]struct {
		writes [][]byte
		raw    bool
	}{
		"random":       {[][]byte{random}, true},
		"whole blocks": {[][]byte{random[1:]}, true},
		"random first": {[][]byte{random, text}, true},
		"text first":   {[][]byte{text, random}, false},
	} {
		var message bytes.Buffer
		w, err := c.Compress(&message)
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range tt.writes {
			w.Write(p)
		}
		w.Close()
		if raw := bytes.HasPrefix(message.Bytes(), []byte(rawFrameStart)); raw != tt.raw {
			t.Errorf("%s: starts with a raw frame: %v", name, raw)
		}

		r, err := c.Decompress(&message)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(r)
		r.Close()
		if err != nil || !bytes.Equal(got, slices.Concat(tt.writes...)) {
			t.Errorf("%s: the data differs: %v", name, err)
		}
	}
}
