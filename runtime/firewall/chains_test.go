package firewall

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/skein-dev/skein/internal/network/packetfilter"
)

func TestVisitorsAreAcceptedJustBeforeTheDefault(t *testing.T) {
	t.Parallel()
	const chains = "*filter\n:FORWARD DROP\n:DOCKER-USER -\n:logdrop -\n:mine -\n:ufw-after-forward -\n:ufw-after-logging-forward -\n:ufw-reject-forward -\n" +
		"-A logdrop -j LOG\n-A logdrop -j DROP\n-A mine -s 192.0.2.1/32 -j ACCEPT\n-A mine -j DROP\n-A DOCKER-USER -j DROP\n"
	// V marks the expected position.
	for _, rules := range []string{
		"V",
		"-s 192.0.2.1/32 -j DROP; V",
		"-j DOCKER-USER; V",
		"-j mine; V",
		"-i eth0 -j DROP; V; -m comment --comment rest -j REJECT; -j DROP",
		"V; -j logdrop",
		"V; -m limit --limit 3/min --limit-burst 10 -j LOG --log-prefix denied",
		"-j ufw-after-forward; V; -j ufw-after-logging-forward; -j ufw-reject-forward",
	} {
		lines := strings.Split(chains, "\n")
		want := []string{"-A FORWARD -j SKEIN-FORWARD"}
		for rule := range strings.SplitSeq(rules, "; ") {
			if rule == "V" {
				want = append(want, "-A FORWARD -d 10.64.0.0/12 -j SKEIN-VISITORS")
				continue
			}
			lines = append(lines, "-A FORWARD "+rule)
			want = append(want, "-A FORWARD "+rule)
		}

		d := Chains{Pods: netip.MustParsePrefix("10.64.0.0/12")}.AddTo(packetfilter.Dump{Lines: lines})
		if got := rulesOf(d.Table("filter"), "FORWARD"); !slices.Equal(got, want) {
			t.Errorf("with %q: got %q", rules, got)
		}
	}
}

func TestPodsAreKeptFromEachBridgeOfDocker(t *testing.T) {
	t.Parallel()
	d := Chains{Pods: netip.MustParsePrefix("10.64.0.0/12")}.AddTo(packetfilter.Dump{Lines: []string{
		"*filter", ":FORWARD DROP",
		"-A FORWARD -o docker0 -j DOCKER",
		"-A DOCKER-BRIDGE -o br-new -j DOCKER",
		"-A DOCKER-ISOLATION-STAGE-1 ! -s 172.20.0.0/16 -o br-internal -j DROP",
		"-A DOCKER-ISOLATION-STAGE-1 -i docker0 ! -o eth1 -j DROP",
		"-A FORWARD -o br-lan -j ACCEPT",
	}})

	var got []string
	for _, rule := range rulesOf(d.Table("filter"), packetfilter.SkeinForward) {
		if strings.HasSuffix(rule, "DROP") {
			got = append(got, strings.Fields(rule)[5])
		}
	}
	if want := []string{"br-internal", "br-new", "docker0"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
