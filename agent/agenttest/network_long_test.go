//go:build long

package agenttest

import (
	"testing"
	"time"
)

func TestNoStaleEndpointsAfterLongDowntime(t *testing.T) {
	t.Parallel()
	testNoStaleEndpointsAfter(t, time.Hour)
}
