package state

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"testing"
)

// FuzzSnapshot restores arbitrary bytes, with and without a valid checksum appended. A rejected
// snapshot must leave the store unchanged, and an accepted one must round-trip.
func FuzzSnapshot(f *testing.F) {
	s := New()
	must(f, s.Apply(5, txn(put(Key{"Pod", "default", "a"}, "body", "node=n1"), put(Key{"Node", "", "n1"}, "x"))))
	var good bytes.Buffer
	must(f, s.WriteSnapshot(&good))
	f.Add(good.Bytes())
	f.Add(good.Bytes()[:good.Len()-4])
	f.Add([]byte{4, 8, 1, 16, 200})
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0x7f})
	f.Fuzz(func(t *testing.T, data []byte) {
		sum := binary.BigEndian.AppendUint32(bytes.Clone(data), crc32.Checksum(data, castagnoli))
		for _, file := range [][]byte{data, sum} {
			dst := New()
			must(t, dst.Apply(2, txn(put(Key{"Pod", "", "kept"}, "y"))))
			if err := dst.Restore(bytes.NewReader(file)); err != nil {
				if _, ok := dst.Get(Key{"Pod", "", "kept"}); !ok || dst.Index() != 2 {
					t.Fatal("a rejected snapshot changed the store")
				}
				continue
			}
			var first, second bytes.Buffer
			must(t, dst.WriteSnapshot(&first))
			restored := New()
			must(t, restored.Restore(bytes.NewReader(first.Bytes())))
			must(t, restored.WriteSnapshot(&second))
			if !bytes.Equal(first.Bytes(), second.Bytes()) {
				t.Fatal("snapshot differs after a round trip")
			}
		}
	})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
