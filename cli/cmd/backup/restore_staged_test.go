package backup

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

func TestLostConnectionDuringStagingSuggestsARepeat(t *testing.T) {
	t.Parallel()
	for _, hint := range []string{"", "skein status", "check the server's address", "run the command again"} {
		lost := &clierr.Failure{Message: "connection lost", Hint: hint, Code: clierr.ExitNoLeader}

		got := clierr.From((&clusterRestore{}).stagingFailed(lost)).Hint
		if !strings.Contains(got, hint) || strings.Count(got, "run the command again") != 1 {
			t.Errorf("the hint %q became %q", hint, got)
		}
	}
}
