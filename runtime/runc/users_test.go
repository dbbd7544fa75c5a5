package runc

import (
	"fmt"
	"testing"

	"github.com/skein-dev/skein/runtime/network"
)

func TestUserRangesAreExclusive(t *testing.T) {
	t.Parallel()
	r := newUserRanges()
	owners := map[uint32]string{}
	for i := range (lastUserBase-firstUserBase)/network.UserCount + 1 {
		pod := fmt.Sprint(i)
		base, err := r.allocate(pod)
		if err != nil || owners[base] != "" || base < firstUserBase || base > lastUserBase {
			t.Fatalf("allocate(%s) = %#x (already allocated to %q), %v; want an unused range", pod, base, owners[base], err)
		}
		owners[base] = pod
	}
	if _, err := r.allocate("one more"); err == nil {
		t.Error("allocate succeeded although all ranges are in use")
	}
	again, err := r.allocate("7")
	if err != nil || owners[again] != "7" {
		t.Errorf("repeated allocate = %#x, %v; want the same range", again, err)
	}
	r.release("7")
	if base, err := r.allocate("one more"); err != nil || base != again {
		t.Errorf("got %#x, %v, want the released range %#x", base, err, again)
	}
	r.release("9")
	for name, tt := range map[string]struct {
		pod  string
		base uint32
		ok   bool
	}{
		"own range":           {"8", firstUserBase + 8*network.UserCount, true},
		"another Pod's range": {"new", firstUserBase + 8*network.UserCount, false},
		"host IDs":            {"new", 0, false},
		"unaligned range":     {"new", firstUserBase + 9*network.UserCount + 1, false},
	} {
		if err := r.restore(tt.pod, tt.base); (err == nil) != tt.ok {
			t.Errorf("restore of %s = %v, want success = %v", name, err, tt.ok)
		}
	}
	if err := r.restore("new", firstUserBase+9*network.UserCount); err != nil {
		t.Errorf("restore a free range: %v", err)
	}
}

func TestUserRangeReuseIsDelayed(t *testing.T) {
	t.Parallel()
	r := newUserRanges()
	first, _ := r.allocate("a")
	r.release("a")
	if next, err := r.allocate("b"); err != nil || next == first {
		t.Errorf("got the just-released range %#x, %v", next, err)
	}
}
