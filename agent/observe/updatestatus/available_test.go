package updatestatus

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object/release"
)

func TestAvailableKeepsAllSideEffects(t *testing.T) {
	hint := `run "skein apply --pull"` + strings.Repeat("; that also installs the new postgres:latest, which changes PG_MAJOR", 10)
	tag := &release.Tag{Reference: "app:1", Available: &release.Candidate{State: release.CandidateManual, Hint: hint}}
	if got := Available("shop", tag); !strings.HasSuffix(got, hint) {
		t.Errorf("got %q, want the whole hint", got)
	}
}
