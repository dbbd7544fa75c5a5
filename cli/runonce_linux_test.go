package cli

import (
	"testing"
)

func TestInterruptRunOnce(t *testing.T) {
	for flag, want := range map[string]string{"": "job/endless; it is still running", "--rm": "job/endless; the Job was stopped and deleted because of --rm"} {
		c := onTerminal(t, newFake(), "run endless --once --image x "+flag)
		c.waitForText("one line")
		c.press("\x03")
		if shown := c.waitForExit(130); !shows(shown, want) || shows(shown, "hint:") != (flag == "") {
			t.Errorf("the terminal shows:\n%s\nwant %q", shown, want)
		}
	}
}
