package runc

import (
	"bytes"
	"testing"
)

func TestHeldOutput(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		writes        []string
		before, after string
	}{
		"program output":                    {[]string{"a\n", startFailed + "b"}, "a\n" + startFailed + "b", "a\n" + startFailed + "b"},
		"runc error":                        {[]string{startFailed + "x"}, "", startFailed + "x"},
		"program output with runc's prefix": {[]string{startFailed + "x", "y"}, startFailed + "xy", startFailed + "xy"},
	} {
		t.Run(name, func(t *testing.T) {
			var out bytes.Buffer
			h := &heldOutput{dst: &out}
			for _, w := range c.writes {
				if n, err := h.Write([]byte(w)); n != len(w) || err != nil {
					t.Fatalf("Write = %d, %v; want %d, nil", n, err, len(w))
				}
			}
			if out.String() != c.before {
				t.Errorf("before release: got %q, want %q", &out, c.before)
			}

			h.release()
			if out.String() != c.after {
				t.Errorf("after release: got %q, want %q", &out, c.after)
			}
		})
	}
}
