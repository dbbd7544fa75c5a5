package cli

import (
	"strings"
	"testing"
)

func TestVolumeRevertAsks(t *testing.T) {
	for name, tt := range map[string]struct {
		answer string
		code   int
	}{
		"yes":       {"y\n", 0},
		"no answer": {"\n", 1},
		"interrupt": {"\x03", 130},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFake()
			c := onTerminal(t, f, "volume revert data nightly")
			c.waitForText("Restarts: pod/db-0 Revert to this snapshot? [y/N]")
			c.press(tt.answer)
			shown := c.waitForExit(tt.code)

			reverted := strings.Contains(strings.Join(f.takeRequests(), "\n"), "RevertVolume ")
			if reverted != (tt.code == 0) {
				t.Errorf("a revert was requested = %v; the terminal shows:\n%s", reverted, shown)
			}
		})
	}
}
