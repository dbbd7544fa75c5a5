//go:build lab && hosts

package labtest

import (
	"context"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/lab/place"
)

// enableUFWDocker loads rules with the effect of ufw-docker's: containers answer private addresses, and
// the clients that "ufw route" allows.
const enableUFWDocker = `cat >>/etc/ufw/after.rules <<-END
	*filter
	:ufw-user-forward - [0:0]
	:DOCKER-USER - [0:0]
	-A DOCKER-USER -j ufw-user-forward
	$(for range in 10.0.0.0/8 172.16.0.0/12 192.168.0.0/16; do echo "-A DOCKER-USER -s $range -j RETURN"; done)
	$(for range in 10.0.0.0/8 172.16.0.0/12 192.168.0.0/16; do echo "-A DOCKER-USER -d $range -p tcp --syn -j DROP"; done)
	COMMIT
	END
	ufw allow 22/tcp; ufw --force enable`

// reachesNotes reports whether a machine gets an answer from the project notes.
func reachesNotes(ctx context.Context, machine string) bool { return reachesPort(ctx, machine, "8081") }

func reachesPort(ctx context.Context, machine, port string) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()

	req, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+publicAddress("h1")+":"+port, nil)
	res, err := place.Node(name, machine).Client(false).Do(req)
	if err == nil {
		res.Body.Close()
	}
	return err == nil
}

func TestMoveKeepsUFWDocker(t *testing.T) {
	s := startVisitedServer(t, "../hosts/docker/stacks")
	s.sh(enableUFWDocker)
	s.sh("APPEND=yes /srv/stacks/start notes")
	awaitNeighbor := func(want bool) {
		s.Helper()
		s.await(moveTimeout, "the neighbor's result", func() string {
			if reachesNotes(t.Context(), "neighbor") != want {
				return "the opposite"
			}
			return ""
		})
	}
	awaitNeighbor(true)
	s.skein("cluster", "up", "--yes", "--package", testPackages("current"), "h1")

	s.step("a rule for the container's address keeps the project in Docker", func() {
		const rule = `allow proto tcp to $(docker inspect --format '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' notes-web-1) port 8080`
		s.sh("ufw route " + rule)
		if !reachesNotes(t.Context(), "visitor") {
			s.Fatal("the visitor does not reach a port that ufw allows")
		}

		s.run(1, moveInCommand, "port 8081 of web is open to the public in Docker, but would be closed in skein", "--ctorigdstport 8081 -j ACCEPT")
		s.expectInDocker("notes")
		s.sh("ufw route delete " + rule)
	})

	ctx, stopVisitor := context.WithCancel(t.Context())
	var visitor sync.WaitGroup
	defer visitor.Wait()
	defer stopVisitor()

	s.step("the port stays restricted", func() {
		visitor.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
				if reachesNotes(ctx, "visitor") {
					t.Errorf("the visitor has reached the port at %s", time.Now().Format(time.TimeOnly))
				}
			}
		})
		s.run(0, moveInCommand, "the firewall restricts port 8081", "notes runs in skein")
		awaitNeighbor(true)
	})

	s.step("after a reboot and a restart of Docker", func() {
		s.reboot()
		awaitNeighbor(true)

		s.sh("systemctl restart docker")
		s.awaitScript("iptables -S FORWARD 1 | grep SKEIN-FORWARD")
		awaitNeighbor(true)
		stopVisitor() // ufw opens everything for a moment while it reloads, also in Docker
		visitor.Wait()
	})

	expectRestricted := func() {
		s.Helper()
		awaitNeighbor(true)
		if reachesNotes(t.Context(), "visitor") {
			s.Error("the visitor reaches the port")
		}
	}
	s.step("after a reload", func() {
		s.sh("ufw reload")
		expectRestricted()
		s.run(0, "skein doctor net")
	})

	s.step("the port is closed while the rules are missing", func() {
		s.sh("iptables -F DOCKER-USER")
		s.awaitScript("skein status -o json | grep 'skein keeps them closed: 8081/tcp (notes)'")
		awaitNeighbor(false)

		s.sh("ufw reload")
		expectRestricted()
	})

	s.step("the owner opens the port", func() {
		s.sh("ufw route allow proto tcp to any port 8080")
		if !reachesNotes(t.Context(), "visitor") {
			s.Error("the visitor does not reach a port that ufw allows")
		}
	})
}

func TestMoveKeepsThePortsOfTheHostNetworkRestricted(t *testing.T) {
	s := startVisitedServer(t, "../hosts/docker/stacks")
	s.sh(`for range in 10.0.0.0/8 172.16.0.0/12 192.168.0.0/16; do ufw allow from $range; done; ufw allow 22/tcp; ufw --force enable
		echo '{services: {web: {image: registry.test:5000/notes, restart: always, network_mode: host}}}' >/srv/stacks/notes/compose.yaml
		/srv/stacks/start notes`)
	expectRestricted := func() {
		s.Helper()
		s.await(moveTimeout, "the neighbor's answer", func() string {
			if !reachesPort(t.Context(), "neighbor", "8080") {
				return "none"
			}
			return ""
		})
		if reachesPort(t.Context(), "visitor", "8080") {
			s.Error("the visitor reaches the port")
		}
	}
	expectRestricted()

	s.skein("cluster", "up", "--yes", "--package", testPackages("current"), "h1")
	s.run(0, moveInCommand, "the firewall restricts port 8080", "notes runs in skein")
	expectRestricted()

	s.step("the port is closed on a server without a firewall", func() {
		s.sh("ufw disable")
		s.reboot()
		s.awaitScript("curl --silent 127.0.0.1:8080")
		if reachesPort(t.Context(), "visitor", "8080") {
			s.Error("the visitor reaches the port")
		}
		s.awaitScript("skein status -o json | grep 'skein keeps them closed: 8080/tcp (notes)'")
	})

	s.step("the owner's rules apply again", func() {
		s.sh("ufw --force enable")
		expectRestricted()
	})
}
