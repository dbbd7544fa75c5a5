package archive

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"math"
	"os"
	"testing"
)

func BenchmarkUnpackSmallFiles(b *testing.B) {
	const dirs, filesPerDir, size = 200, 100, 2 << 10
	source := b.TempDir()
	data := make([]byte, size)
	for i := range dirs * filesPerDir {
		dir := fmt.Sprintf("%s/%03d", source, i/filesPerDir)
		rand.Read(data)
		if err := os.MkdirAll(dir, 0o755); err != nil {
			b.Fatal(err)
		}
		if err := os.WriteFile(fmt.Sprintf("%s/%06d", dir, i), data, 0o644); err != nil {
			b.Fatal(err)
		}
	}
	var packed bytes.Buffer
	if _, err := Pack(b.Context(), &packed, source, About{}); err != nil {
		b.Fatal(err)
	}

	for b.Loop() {
		if _, err := Unpack(b.Context(), b.TempDir(), math.MaxInt64, bytes.NewReader(packed.Bytes())); err != nil {
			b.Fatal(err)
		}
	}
}
