package routernet

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/skein-dev/skein/agent/object/ingress"
)

func TestProxySources(t *testing.T) {
	t.Parallel()
	nodes := []netip.Addr{netip.MustParseAddr("10.0.0.2"), netip.MustParseAddr("10.0.0.3")}
	for _, tt := range []struct {
		source, peer string
		want         bool
	}{
		{"10.0.0.0/8", "10.0.0.1", true},
		{"10.0.0.0/8", "10.0.0.4", true},
		{"10.0.0.0/8", "10.80.0.0", true},
		{"10.0.0.0/8", "10.0.0.3", false},
		{"10.0.0.0/8", "10.79.0.1", false},
		{"10.0.0.0/8", "192.0.2.1", false},
		{"0.0.0.0/0", "10.64.0.1", false},
		{"0.0.0.0/0", "192.0.2.1", true},
		{"10.0.0.2", "10.0.0.2", true},
		{"10.64.0.0/12", "10.64.0.1", true},
		{"::/0", "2001:db8::1", true},
	} {
		sources := ProxySources(&ingress.RouterSpec{ProxyProtocol: []string{tt.source}}, netip.MustParsePrefix("10.64.0.0/12"), nodes)
		if got := slices.ContainsFunc(sources, func(p netip.Prefix) bool { return p.Contains(netip.MustParseAddr(tt.peer)) }); got != tt.want {
			t.Errorf("ProxySources(%s) includes %s = %v, want %v", tt.source, tt.peer, got, tt.want)
		}
	}
}
