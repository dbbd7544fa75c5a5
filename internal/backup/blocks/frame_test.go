package blocks

import (
	"slices"
	"testing"
)

func TestDamagedFrameIsRejected(t *testing.T) {
	encoder, err := NewEncoder(nil)
	if err != nil {
		t.Fatal(err)
	}
	key := &Key{1}
	data := []byte("block")
	encoded := appendFrame(nil, encoder, Ref{ID: key.Sum(data), Size: len(data)}.AppendTo(nil), data)

	f, err := parseFrame(encoded)
	if err != nil || f.Verify(key.NewHasher()) != nil {
		t.Fatalf("the intact frame is rejected: %v", err)
	}
	for i := range encoded {
		changed := slices.Clone(encoded)
		changed[i]++
		_, changedErr := parseFrame(changed)
		_, truncatedErr := parseFrame(encoded[:i])
		if changedErr == nil || truncatedErr == nil {
			t.Errorf("at byte %d: got %v after a change, and %v after a truncation", i, changedErr, truncatedErr)
		}
	}

	oversized := appendFrame(nil, encoder, slices.Repeat(Ref{Size: MaxSize}.AppendTo(nil), 2), data)
	if _, err := parseFrame(oversized); err == nil {
		t.Error("accepted a frame that is too large for a pack's table")
	}
}
