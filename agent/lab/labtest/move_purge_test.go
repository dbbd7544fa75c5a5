//go:build lab && hosts

package labtest

import "testing"

// A user who only tries skein must keep a working Docker.
func TestMoveNothingAndPurge(t *testing.T) {
	s := startDockerServer(t, dockerServerOptions{projects: []string{"notes"}, disk: "3G", durableRedis: true})
	notes := s.startVisitor("notes")

	s.powerCycle()
	notes.verify("a power cut")
	s.expectInDocker("notes")
	s.run(0, "skein doctor net")

	s.run(0, "systemctl restart docker; skein doctor net")
	notes.verify("a restart of Docker")

	s.purge()
	notes.verify("the purge")

	s.reboot()
	notes.verify("a reboot")
}

// purge removes skein. Docker must keep its containers and its firewall rules, and start new containers.
func (s *dockerServer) purge() {
	s.Helper()
	const describeDocker = `docker inspect --format '{{.Name}} {{.State.StartedAt}}' $(docker ps --quiet)
		{ iptables -S; iptables -t nat -S; } | grep -v SKEIN-
		sysctl net.ipv4.ip_forward`
	before := s.sh(describeDocker)

	s.run(0, "apt-get purge --yes --quiet skein")

	if after := s.sh(describeDocker); after != before {
		s.Errorf("the purge has changed Docker from\n%s\nto\n%s", before, after)
	}
	if left := s.sh("{ nft list tables; iptables -S; ip -brief link; find /etc/systemd; } | grep -iE 'skein|10.64.0.0' || true"); left != "" {
		s.Errorf("the purge has left:\n%s", left)
	}
	s.run(0, "docker run --rm --init registry.test:5000/busybox timeout 10 wget -q -O - http://"+publicAddress("h1")+":8081", "Notes")
}
