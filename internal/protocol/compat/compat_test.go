package compat

import (
	"errors"
	"strings"
	"testing"
)

func TestCheckRefusesOnlyProgramsBeforeThePreviousRelease(t *testing.T) {
	for format, wantRefusal := range map[uint32]bool{
		0: true, PreviousFormat - 1: true, PreviousFormat: false, Format: false, Format + 1: false,
	} {
		err := Check(Node, "node n2", format)

		var tooOld *TooOldError
		if errors.As(err, &tooOld) != wantRefusal {
			t.Fatalf("format %d: got %v, want a refusal: %v", format, err, wantRefusal)
		}
		if wantRefusal && !strings.Contains(tooOld.Hint(), "upgrade through "+PreviousRelease) {
			t.Errorf("format %d: the hint %q does not name the step", format, tooOld.Hint())
		}
	}
}
