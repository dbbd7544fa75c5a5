package runc

import (
	"fmt"
	"testing"

	"github.com/skein-dev/skein/runtime/network"
)

func TestUserRangesAreEachPodsOwn(t *testing.T) {
	t.Parallel()
	r := newUserRanges()
	have := map[uint32]string{}
	for i := range (lastUsers-firstUsers)/network.UserCount + 1 {
		pod := fmt.Sprint(i)
		base, err := r.take(pod)
		if err != nil || have[base] != "" || base < firstUsers || base > lastUsers {
			t.Fatalf("%s: %#x, of %q before, %v", pod, base, have[base], err)
		}
		have[base] = pod
	}
	if _, err := r.take("one more"); err == nil {
		t.Error("there are users for one more")
	}
	again, err := r.take("7")
	if err != nil || have[again] != "7" {
		t.Errorf("asked again: %#x, %v", again, err)
	}
	r.give("7")
	if base, err := r.take("one more"); err != nil || base != again {
		t.Errorf("%#x, %v; want those that were given back, %#x", base, err, again)
	}
	r.give("9")
	for what, tt := range map[string]struct {
		pod  string
		base uint32
		ok   bool
	}{
		"its own":            {"8", firstUsers + 8*network.UserCount, true},
		"those of another":   {"new", firstUsers + 8*network.UserCount, false},
		"those of a machine": {"new", 0, false},
		"not from the start": {"new", firstUsers + 9*network.UserCount + 1, false},
	} {
		if err := r.keep(tt.pod, tt.base); (err == nil) != tt.ok {
			t.Errorf("keep %s: %v", what, err)
		}
	}
	if err := r.keep("new", firstUsers+9*network.UserCount); err != nil {
		t.Errorf("keep free ones: %v", err)
	}
}

// Those given back are not the next to be taken.
func TestUsersRest(t *testing.T) {
	t.Parallel()
	r := newUserRanges()
	first, _ := r.take("a")
	r.give("a")
	if next, err := r.take("b"); err != nil || next == first {
		t.Errorf("%#x right after, %v", next, err)
	}
}
