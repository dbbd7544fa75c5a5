//go:build long

package agenttest

import (
	"testing"
	"time"
)

func TestAMachineThatWasOffForAnHourSendsNobodyAstray(t *testing.T) {
	t.Parallel()
	testNoStaleEndpointsAfter(t, time.Hour)
}
