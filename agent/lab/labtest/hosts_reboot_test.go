//go:build lab && hosts

package labtest

import (
	"strings"
	"testing"
)

func TestHostsRebootInTurn(t *testing.T) {
	l := startHosts(t, 3, "--private")
	l.checkIsolation("h1")
	hosts := []string{"h1", "h2", "h3"}
	for _, host := range hosts {
		l.enableFirewall(host)
	}
	l.clusterUp(hosts...)
	for name, n := range l.nodes() {
		if got, want := n.Status.Addresses[0].Address, "10.213.0."+name[1:]; got != want {
			t.Errorf("address of %s: got %s, want the private one, %s", name, got, want)
		}
	}
	l.applyWeb(3)
	l.awaitWeb(hosts...)
	site := l.startSite()
	l.awaitVoters(3)

	boots := map[string]string{}
	for _, host := range hosts {
		boots[host] = l.ssh(host, readBootID)
	}
	// A host cannot answer while it boots, so these clients try the next address, as browsers do.
	l.withoutFailedRequests(requestsToAny(site, hosts...), func() { l.cluster("reboot") })

	l.expectNodes(hosts...)
	for _, host := range hosts {
		if got := strings.Fields(l.ssh(host, "journalctl --list-boots --quiet | wc -l; "+readBootID)); got[0] != "2" || got[1] == boots[host] {
			t.Errorf("%s: got %s boots and the ID %s, want 2 boots and a new ID", host, got[0], got[1])
		}
	}
	l.expectOneReplicaOn(hosts...)
}
