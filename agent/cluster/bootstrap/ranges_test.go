package bootstrap

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/internal/protocol/compat"
	"github.com/skein-dev/skein/runtime/overlay"
)

func TestRangesAreFixedWhenTheClusterIsCreated(t *testing.T) {
	t.Parallel()
	var site Site
	base := Enrollment{
		DataDir: t.TempDir(), Name: "n1", Advertise: netip.MustParseAddrPort("10.70.0.1:7373"), Format: compat.Format, Init: true, Now: time.Now,
		Overlaps: func(r networking.Ranges) ([]string, error) { return site.Overlaps(r), nil },
	}
	refused := func(err error, want string) {
		t.Helper()
		if usage, ok := errors.AsType[*UsageError](err); !ok || !strings.Contains(usage.Text, want) {
			t.Errorf("got %v, want a UsageError with %q", err, want)
		}
	}
	refused(base.Check(), "10.70.0.1 is in the range reserved for Pods")

	first := base
	first.PodCIDR = netip.MustParsePrefix("172.24.0.0/14")
	site.Nameservers = []netip.Addr{netip.MustParseAddr("10.96.5.5")}
	_, err := first.Identity(t.Context())
	refused(err, "the name server 10.96.5.5 is in the Service range")
	first.ServiceCIDR = netip.MustParsePrefix("172.28.0.0/16")
	if _, err := first.Identity(t.Context()); err != nil {
		t.Fatal(err)
	}

	// A member starts without the flags and despite a new overlap, which would stop a joining node.
	site.Nameservers = []netip.Addr{netip.MustParseAddr("172.28.0.2")}
	id, err := base.Identity(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if r, err := RangesOf(id.Settings()); err != nil || r.Pods() != first.PodCIDR || r.Services() != first.ServiceCIDR {
		t.Errorf("ranges after a restart = %s and %s, %v; want those of the first start", r.Pods(), r.Services(), err)
	}
	var joiner identity.Joiner
	if joiner, err = base.joiner(); err != nil {
		t.Fatal(err)
	}
	refused(permanentJoinError(joiner.Accept(id.Settings())), "172.28.0.2 is in the Service range 172.28.0.0/16")

	base.PodCIDR = netip.MustParsePrefix("10.64.0.0/12")
	refused(base.Check(), "--pod-cidr is 10.64.0.0/12, but the cluster was created with 172.24.0.0/14")
}

func TestSiteOverlaps(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		kind       overlay.NetworkKind
		prefix     string
		routesPods bool
		want       bool
	}{
		{overlay.Subnet, "10.96.3.1/24", false, true},
		{overlay.Subnet, "10.0.0.2/8", false, true},
		{overlay.Subnet, "10.80.0.2/16", false, false},
		{overlay.Route, "10.70.0.0/16", false, true},
		{overlay.Route, "10.70.0.0/16", true, false},
		{overlay.Route, "10.96.0.0/16", true, true},
		{overlay.Route, "10.0.0.0/8", false, false},
		{overlay.Route, "0.0.0.0/0", false, false},
		{overlay.Gateway, "10.64.0.1/32", true, true},
	} {
		site := Site{Networks: []overlay.HostNetwork{{Kind: tt.kind, Prefix: netip.MustParsePrefix(tt.prefix)}}, RoutesPods: tt.routesPods}
		if got := site.Overlaps(networking.Ranges{}); len(got) > 0 != tt.want {
			t.Errorf("%+v: overlaps = %q, want any: %t", site, got, tt.want)
		}
	}
}
