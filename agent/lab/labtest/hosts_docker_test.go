//go:build lab && hosts

package labtest

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestHostsInstallByHandBesideDocker(t *testing.T) {
	l := startHosts(t, 1)
	l.ssh("h1", `ln -s /bin/true /usr/bin/dockerd; iptables -N DOCKER-USER; iptables -A FORWARD -j DOCKER-USER; iptables -P FORWARD DROP
		iptables -A DOCKER-USER -s 192.0.2.0/24 -j ACCEPT`)
	rules := l.ssh("h1", "iptables -S DOCKER-USER")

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

	l.ssh("h1", regexp.MustCompile(`iptables .*`).FindString(message))
	l.ssh("h1", "skein doctor net")
	l.expectOutput(0, upArgs("h1", "--yes"), "install skein-docker.service")

	// The upgrade guide replaces the unit of an earlier release in this way.
	l.ssh("h1", `sed -i s/Before=docker/After=docker/ /etc/systemd/system/skein-docker.service; systemctl disable skein-docker`)
	l.expectOutput(0, upArgs("h1", "--yes"), "install skein-docker.service")
	before := l.ssh("h1", "systemctl show --value --property Before skein-docker")
	if !strings.Contains(before, "docker.service") {
		l.Errorf("the replaced unit does not run before Docker: %s", before)
	}

	l.ssh("h1", "systemctl is-enabled skein-docker; dpkg --purge skein")
	if left := l.ssh("h1", "find /etc/systemd -name 'skein*'; iptables -S DOCKER-USER"); left != rules {
		l.Errorf("the purge has left:\n%s\nwant only:\n%s", left, rules)
	}
}
