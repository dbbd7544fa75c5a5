package runc

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/skein-dev/skein/runtime/container"
)

func TestHostsFile(t *testing.T) {
	t.Parallel()
	for want, s := range map[string]container.Sandbox{
		"\n10.64.0.2\tweb-1\n":             {Hostname: "web-1", Address: netip.MustParseAddr("10.64.0.2")},
		"\n10.64.0.2\tweb-1.sub.x web-1\n": {Hostname: "web-1", Names: "web-1.sub.x web-1", Address: netip.MustParseAddr("10.64.0.2")},
		"127.0.0.1\tlocalhost web-1\n":     {Hostname: "web-1"},
	} {
		if got := hostsFile(s); !strings.Contains(got, want) {
			t.Errorf("got %q, want it to contain %q", got, want)
		}
	}
}
