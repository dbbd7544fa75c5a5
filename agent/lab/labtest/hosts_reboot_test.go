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

func TestHostsKeepServingWithoutReboot(t *testing.T) {
	l := startHosts(t, 3, "--private")
	l.checkIsolation("h1")
	hosts := []string{"h1", "h2", "h3"}
	l.clusterUp(hosts...)
	l.applyWeb(3)
	l.awaitWeb(hosts...)
	l.awaitVoters(3)
	boot := l.ssh("h2", "systemctl mask reboot.target; "+readBootID)

	l.withoutFailedRequests(webRequests(hosts...), func() {
		l.expectError(1, "node h2: reboot", "cluster", "reboot", "h2", "--yes")
		l.cluster("reboot", "--abort")
		l.ssh("h2", "skeind handover --now")
		l.awaitWeb(hosts...)
	})
	if got := l.ssh("h2", readBootID); got != boot {
		t.Error("h2 has rebooted")
	}
}

func TestHostsSurvivePowerCutAfterInstallation(t *testing.T) {
	l := startHosts(t, 1, "--disk", "4G")
	l.checkIsolation("h1")
	l.enableFirewall("h1")
	l.removeDpkg("h1") // dpkg syncs its own files
	l.ssh("h1", "sync --file-system /var/lib")
	l.cluster("up", "--package", testPackages("current"), "h1")
	const describe = "cksum /usr/local/bin/skein* /etc/skein/installed /etc/default/skein /etc/ufw/user.rules; systemctl cat skein | cksum"
	before := l.ssh("h1", "echo lost >/var/lib/unsynced; "+describe)
	l.hostCommand("kill", "h1")
	l.hostCommand("start", "h1")
	if after := l.ssh("h1", "test ! -s /var/lib/unsynced; "+describe); after != before {
		t.Fatalf("files after the power cut:\n%s\nwant:\n%s", after, before)
	}
	l.awaitNode(recoveryTimeout, "h1", "True AgentReady")
}
