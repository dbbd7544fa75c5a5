package cli

import (
	"strings"
	"testing"
)

func TestCtrlCSaysWhetherTheJobGoesOn(t *testing.T) {
	for flag, want := range map[string]string{"": "job/endless; it goes on", "--rm": "job/endless; it is stopped and deleted, as --rm asks"} {
		c := onTerminal(t, newFake(), "run endless --once --image x "+flag)
		c.sees("one line")
		c.press("\x03")
		if shown := c.ends(130); !strings.Contains(shown, want) || strings.Contains(shown, "hint:") != (flag == "") {
			t.Errorf("the terminal shows:\n%s\nwant %q", shown, want)
		}
	}
}
