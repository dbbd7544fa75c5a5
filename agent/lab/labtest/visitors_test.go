//go:build lab && hosts

package labtest

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/lab/place"
)

// The addresses of the other machines in a lab with visitors.
const (
	neighborAddress = "192.168.77.100"
	visitorAddress  = "192.88.99.7"
)

func publicAddress6(host string) string { return "2001:db8:113::" + strings.TrimPrefix(host, "h") }

// startVisitedServer starts a host that has Docker, a neighbor and a visitor. It copies the contents of
// a directory to /srv/stacks, and starts neither Docker nor skein.
func startVisitedServer(t *testing.T, stacks string) *dockerServer {
	t.Helper()
	s := &dockerServer{startHosts(t, 1, "--image", "../../../.cache/docker-hosts", "--visitors")}
	s.checkIsolation("h1")
	t.Cleanup(func() {
		if t.Failed() {
			s.tryRun("docker ps --all; skein status")
		}
	})

	s.onWorkstation("tar -C " + stacks + " -c . | ssh h1 'mkdir /srv/stacks; tar -x -C /srv/stacks'")
	return s
}

// stage is like step, but the test continues unless run has stopped early. One run of a long story then
// shows the errors of all its stages.
func (l *lab) stage(title string, run func()) {
	parent := l.T
	finished := false
	passed := parent.Run(title, func(t *testing.T) {
		l.T = t
		defer func() { l.T = parent }()
		run()
		finished = true
	})
	if !passed && !finished {
		parent.FailNow()
	}
}

// startOn starts a command in the network namespace of a host, the neighbor or the visitor.
func startOn(machine string, cmd *exec.Cmd) error { return place.Node(name, machine).Do(cmd.Start) }

// growEncrypted adds the servers h2 and h3, and checks that the traffic between them is encrypted.
func (s *dockerServer) growEncrypted() {
	s.Helper()
	s.grow()
	for _, host := range []string{"h1", "h2", "h3"} {
		s.ssh(host, "ip link show sk-wg")
	}
}

// replaceElsewhere restarts services, given as PROJECT/SERVICE, so that they run on h2 or h3.
func (s *dockerServer) replaceElsewhere(services ...string) {
	s.Helper()
	s.run(0, "skein node cordon h1")
	s.run(0, "echo "+strings.Join(services, " ")+` | xargs -n1 -P0 sh -ec 'cd ${0%/*}; skein restart ${0#*/}'`)
	for _, path := range services {
		project, service, _ := strings.Cut(path, "/")
		s.awaitScript("! skein get pods -o wide -n " + project + " | grep '^" + service + "-.* h1\\b'")
	}
	s.run(0, "skein node uncordon h1; skein get pods -A -o wide")
}
