//go:build kernel

package metrics

import (
	"os/exec"
	"testing"
)

// TestAlertRules runs the test cases in testdata/alerts.yaml with promtool.
func TestAlertRules(t *testing.T) {
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		t.Fatalf("promtool, which comes with Prometheus, is required: %v", err)
	}
	if out, err := exec.CommandContext(t.Context(), promtool, "test", "rules", "testdata/alerts.yaml").CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}
