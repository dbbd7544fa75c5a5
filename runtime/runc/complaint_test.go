package runc

import (
	"bytes"
	"testing"
)

func TestWhatRuncSaysIsHeldBackAndNothingElse(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		writes        []string
		before, after string
	}{
		"the program's own":             {[]string{"a\n", startFailed + "b"}, "a\n" + startFailed + "b", "a\n" + startFailed + "b"},
		"runc's":                        {[]string{startFailed + "x"}, "", startFailed + "x"},
		"a program that begins like it": {[]string{startFailed + "x", "y"}, startFailed + "xy", startFailed + "xy"},
	} {
		t.Run(name, func(t *testing.T) {
			var out bytes.Buffer
			h := &heldOutput{to: &out}
			for _, w := range c.writes {
				if n, err := h.Write([]byte(w)); n != len(w) || err != nil {
					t.Fatal(n, err)
				}
			}
			if out.String() != c.before {
				t.Errorf("%q came through, want %q", &out, c.before)
			}
			if h.release(); out.String() != c.after {
				t.Errorf("%q came through in the end, want %q", &out, c.after)
			}
		})
	}
}
