package archive

import (
	"crypto/sha256"
	"testing"

	"github.com/klauspost/compress/zstd"
)

func hashOf(b []byte) [sha256.Size]byte { return sha256.Sum256(b) }

func compressed(t testing.TB, plain []byte) []byte {
	t.Helper()
	w, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		t.Fatal(err)
	}
	return w.EncodeAll(plain, nil)
}
