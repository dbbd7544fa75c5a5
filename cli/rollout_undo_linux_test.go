package cli

import (
	"strings"
	"testing"
)

func TestUndoWithDataAsks(t *testing.T) {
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
			f.mode = "releases"
			c := onTerminal(t, f, "rollout undo -p shop --data")
			c.waitForText("Stops: pod/db-1, pod/web-1 Return to this code and data? [y/N]")
			c.press(tt.answer)
			shown := c.waitForExit(tt.code)

			confirmed := strings.Contains(strings.Join(f.takeRequests(), "\n"), `"confirmed"`)
			if confirmed != (tt.code == 0) {
				t.Errorf("an undo was started = %v; the terminal shows:\n%s", confirmed, shown)
			}
		})
	}
}

func TestInterruptedUndoSaysThatItContinues(t *testing.T) {
	f := newFake()
	f.mode = "releases-slow"
	c := onTerminal(t, f, "rollout undo -p shop --data --yes")
	c.waitForText("reverting the data")

	c.press("\x03")

	if shown := c.waitForExit(130); !strings.Contains(shown, "the undo continues") {
		t.Errorf("the terminal shows:\n%s", shown)
	}
}
