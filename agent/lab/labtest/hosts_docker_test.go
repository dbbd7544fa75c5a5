//go:build lab && hosts

package labtest

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

func TestHostsInstallByHandBesideDocker(t *testing.T) {
	l := startHosts(t, 1)
	l.ssh("h1", `ln -s /bin/true /usr/bin/dockerd; iptables -N DOCKER-USER; iptables -A FORWARD -j DOCKER-USER; iptables -P FORWARD DROP
		iptables -A DOCKER-USER -s 192.0.2.0/24 -j ACCEPT`)
	rules := l.ssh("h1", "iptables -S")

	l.local("scp " + filepath.Join(testPackages("current"), "*.deb") + " h1:/tmp/skein.deb")
	message := l.ssh("h1", "dpkg -i /tmp/skein.deb")
	status := l.ssh("h1", `echo SKEIN_INIT=true >>/etc/default/skein; systemctl enable --now skein
		skein wait node/h1 --for condition=Ready; skein status`)
	if !strings.Contains(status, "network self-test") {
		l.Errorf("status does not mention the blocked network:\n%s", status)
	}
	if got := l.trySSH("h1", "su admin -c 'skein status'"); !strings.Contains(got.err, "use sudo") {
		l.Errorf("without access to the socket, status printed %q", got.err)
	}

	contains(l.lab, "the package's message", message, "SKEIN_MANAGE_FIREWALL=true")
	l.ssh("h1", regexp.MustCompile(`echo SKEIN_MANAGE_FIREWALL.*`).FindString(l.trySSH("h1", "skein doctor net").out))
	l.ssh("h1", "skein doctor net")

	l.ssh("h1", "dpkg --purge skein")
	if left := l.ssh("h1", "find /etc/systemd -name 'skein*'; iptables -S"); left != rules {
		l.Errorf("the purge has left:\n%s\nwant only:\n%s", left, rules)
	}
}

func TestHostsApplyTheOwnersRulesOnRequest(t *testing.T) {
	l := startHosts(t, 1)
	l.enableFirewall("h1")
	l.clusterUp("h1")
	l.skein("run", "web", "--image", "skein/demo:v1", "--port", "8080")
	l.skein("expose", "deployment/web", "--type", "LoadBalancer", "--port", "8081", "--target-port", "8080")
	answers := func() bool { return l.do(l.command("curl", "-sm2", "http://"+publicAddress("h1")+":8081")).code == 0 }

	// Give the host the state that version 0.7.0 leaves.
	l.ssh("h1", `sed -i /SKEIN_MANAGE_FIREWALL/d /etc/default/skein; systemctl restart skein
		iptables -D FORWARD -j SKEIN-FORWARD; iptables -D FORWARD -d 10.64.0.0/12 -j SKEIN-VISITORS
		ufw route allow from 10.64.0.0/12; ufw route allow to 10.64.0.0/12; ufw route deny proto tcp to any port 8080
		iptables -N DOCKER-USER; iptables -I FORWARD -j DOCKER-USER; iptables -A DOCKER-USER -d 10.64.0.0/12 -j ACCEPT
		printf '[Service]\nExecStart=true\n[Install]\nWantedBy=multi-user.target\n' >/etc/systemd/system/skein-docker.service
		systemctl enable skein-docker`)
	l.await(time.Minute, "status to name the port", func() string {
		if status := l.try("status", "-o", "json").out; !strings.Contains(status, "8081/tcp (default)") {
			return status
		}
		return ""
	})
	contains(l.lab, "the plan", l.clusterUp("h1"), "no changes", "--apply-firewall")
	if !answers() {
		t.Error("the port was closed without a request")
	}

	l.clusterUp("--apply-firewall", "h1")
	if answers() {
		t.Error("the owner's rule does not apply")
	}
	if left := l.ssh("h1", "{ ls /etc/systemd/system; ufw show added; iptables -S DOCKER-USER; } | grep -E 'skein-docker|route allow|ACCEPT' || true"); left != "" {
		t.Errorf("the command has left:\n%s", left)
	}
	l.ssh("h1", "ufw route delete deny proto tcp to any port 8080")
	if !answers() {
		t.Error("the port is closed without a rule")
	}
	if status := l.skein("status"); strings.Contains(status, "firewall") {
		t.Errorf("status still has a problem:\n%s", status)
	}
}

func TestHostsOpenALocalAPIOnlyToGrow(t *testing.T) {
	l := startHosts(t, 2)
	l.enableFirewall("h2")
	answers := func() bool { return l.do(l.command("curl", "-skm2", "https://"+publicAddress("h1")+":7373")).code == 0 }

	l.install("h1", "current", ".deb")
	contains(l.lab, "the plan", l.ssh("h1", "skein cluster up localhost --yes"), "answers only this server", "The cluster is ready")
	contains(l.lab, "token create", l.ssh("h1", "skein token create 2>&1"), "closed to other machines")
	if answers() {
		t.Error("the workstation reaches the API")
	}

	l.enableFirewall("h1")
	l.ssh("h1", "skein cluster up localhost --yes; ! ufw show added | grep 7373/tcp")

	contains(l.lab, "the plan", l.clusterUp("h1", "h2"), "opens to other machines")
	l.expectNodes("h1", "h2")
	if !answers() {
		t.Error("the workstation does not reach the API")
	}
}
