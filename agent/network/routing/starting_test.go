package routing

import (
	"net/netip"
	"testing"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/router/process"
)

func TestConflictIsReportedAfterStartup(t *testing.T) {
	t.Parallel()
	https := process.Listener{Addr: netip.MustParseAddrPort("0.0.0.0:443"), TLS: true}
	plan := Plan{Listeners: []process.Listener{https}, Conflicts: []string{"a Service uses port 80"}}
	opened := []process.ListenerStatus{{Listener: https, Open: true}}
	for name, tt := range map[string]struct {
		status process.Status
		want   string
	}{
		"port not open yet":   {process.Status{}, core.ReasonRouterStarting},
		"process not started": {process.Status{Listeners: opened}, core.ReasonRouterStarting},
		"serving":             {process.Status{PID: 1, Listeners: opened}, core.ReasonRouterHTTPSOnly},
		"port in use":         {process.Status{Listeners: []process.ListenerStatus{{Listener: https, Error: "in use"}}}, core.ReasonRouterPort},
	} {
		if got := newCondition(plan, tt.status, nil).Reason; got != tt.want {
			t.Errorf("%s: reason = %s, want %s", name, got, tt.want)
		}
	}
}
