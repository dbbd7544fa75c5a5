package diagnose

import (
	"strings"
	"testing"
)

// "skeind recover" refuses --yes alone while another damaged voter is reachable.
func TestAdviceForDamagedLogsHasTheFlagsThatRecoverNeeds(t *testing.T) {
	t.Parallel()
	three := []string{"n1", "n2", "n3"}
	for _, tt := range []struct {
		voters, damaged []string
		force           bool
	}{{three[:1], three[:1], false}, {three, three[:2], false}, {three, three, true}} {
		advice := tooFewIntactLogs(tt.voters, tt.damaged)[1].Summary
		if !strings.Contains(advice, "--yes") || strings.Contains(advice, "--force") != tt.force {
			t.Errorf("with %v of %v damaged: %s", tt.damaged, tt.voters, advice)
		}
	}
}
