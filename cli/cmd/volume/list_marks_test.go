package volume

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestMarksAreFoldedOnlyOnATerminal(t *testing.T) {
	var volumes []*skeinv1.VolumeInfo
	for i := range 30 {
		volumes = append(volumes, &skeinv1.VolumeInfo{Namespace: fmt.Sprint("app", i), Claim: "db", Mirror: &skeinv1.VolumeMirrorInfo{Problem: "node n3 is down"}})
	}

	for terminal, want := range map[bool]int{true: 2, false: 30} {
		var stderr strings.Builder
		s := &cmdutil.Session{}
		s.Stderr = &stderr
		s.OutTTY = terminal
		explainMarks(s, volumes)

		if got := strings.Count(stderr.String(), "\n"); got != want {
			t.Errorf("terminal = %t: got %d lines, want %d:\n%s", terminal, got, want, &stderr)
		}
	}
}
