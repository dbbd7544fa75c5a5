//go:build lab && hosts

package labtest

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	moveTimeout = 5 * time.Minute

	moveInCommand  = "skein apply --from-docker --yes"
	moveOutCommand = "skein down --to-docker --yes"
)

var imageStore = flag.String("image-store", "overlay2", "Docker's image store: overlay2, or containerd with the newest Docker")

// dockerHostsImage returns the root file system of the hosts that have the selected image store.
func dockerHostsImage(t *testing.T) string {
	t.Helper()
	image := map[string]string{"overlay2": "docker-hosts", "containerd": "docker-hosts-newest"}[*imageStore]
	if image == "" {
		t.Fatalf("unknown image store %q", *imageStore)
	}
	return "../../../.cache/" + image
}

// dockerServer is the host h1, on which Docker runs projects of agent/lab/hosts/docker/stacks. They
// are stored in /srv/stacks.
type dockerServer struct{ *hostLab }

type dockerServerOptions struct {
	projects []string
	// disk is the size of a virtual disk, which can fill up and loses unsynced writes in a power cut.
	disk string
	// durableRedis makes Redis sync each write. Otherwise it saves only when it is stopped properly.
	durableRedis bool
	withoutSkein bool
}

// startDockerServer starts the projects in Docker, and creates a cluster on the same host.
func startDockerServer(t *testing.T, o dockerServerOptions) *dockerServer {
	t.Helper()
	flags := []string{"--image", dockerHostsImage(t)}
	if o.disk != "" {
		flags = append(flags, "--disk", o.disk)
	}
	s := &dockerServer{startHosts(t, 1, flags...)}
	t.Cleanup(func() {
		if t.Failed() {
			s.tryRun("docker ps --all; skein status")
		}
	})

	s.onWorkstation("tar -C ../hosts/docker -c stacks | ssh h1 tar -x -C /srv")
	start := "/srv/stacks/start " + strings.Join(o.projects, " ")
	if o.durableRedis {
		start = "APPEND=yes " + start
	}
	s.sh(start)

	if !o.withoutSkein {
		s.skein("cluster", "up", "--yes", "--package", testPackages("current"), "h1")
		s.sh("sync -f /srv")
	}
	return s
}

// inStacks makes a script run in /srv/stacks, and keeps its commands from reading the script itself.
func inStacks(script string) string { return "cd /srv/stacks; {\n" + script + "\n} </dev/null" }

// sh runs a script that must succeed, as root in /srv/stacks. It returns the trimmed standard output.
func (s *dockerServer) sh(script string) string {
	s.Helper()
	return s.ssh("h1", inStacks(script))
}

// tryRun runs a script that may fail. It logs and returns all that the script prints.
func (s *dockerServer) tryRun(script string) (output string, code int) {
	s.Helper()
	start := time.Now()
	got := s.trySSH("h1", inStacks(script)+" 2>&1")
	s.Logf("h1# %s (%.1f s)\n%s%s", script, time.Since(start).Seconds(), got.out, got.err)
	return got.out, got.code
}

// run is like tryRun, but checks the exit code and that the output contains each text.
func (s *dockerServer) run(wantCode int, script string, texts ...string) string {
	s.Helper()
	output, code := s.tryRun(script)
	if code != wantCode {
		s.Fatalf("exit code %d, want %d", code, wantCode)
	}
	for _, text := range texts {
		if !strings.Contains(output, text) {
			s.Errorf("the output lacks %q", text)
		}
	}
	return output
}

// awaitScript repeats a script until it succeeds.
func (s *dockerServer) awaitScript(script string) {
	s.Helper()
	s.sh(fmt.Sprintf("for i in $(seq %.0f); do { %s; } >/tmp/awaited 2>&1 && exit; sleep 1; done; cat /tmp/awaited; exit 1",
		moveTimeout.Seconds(), script))
}

// inDocker returns the sorted names of the projects that have a running container in Docker.
func (s *dockerServer) inDocker() []string {
	s.Helper()
	return strings.Fields(s.sh(`all=$(docker ps --format '{{.Label "com.docker.compose.project"}}'); echo "$all" | sort -u`))
}

// inSkein returns the sorted names of the namespaces that have a running Pod.
func (s *dockerServer) inSkein() []string {
	s.Helper()
	return strings.Fields(s.sh(`all=$(skein get pods -A); echo "$all" | awk '/ Running / {print $1}' | sort -u`))
}

// expectInDocker checks that Docker runs the projects, and that skein does not.
func (s *dockerServer) expectInDocker(projects ...string) {
	s.Helper()
	s.expectOnlyIn("Docker", s.inDocker(), s.inSkein(), projects)
}

// expectInSkein checks that skein runs the projects, and that Docker does not.
func (s *dockerServer) expectInSkein(projects ...string) {
	s.Helper()
	s.expectOnlyIn("skein", s.inSkein(), s.inDocker(), projects)
}

func (s *dockerServer) expectOnlyIn(side string, here, there, projects []string) {
	s.Helper()
	for _, project := range projects {
		if !slices.Contains(here, project) || slices.Contains(there, project) {
			s.Errorf("%s must run only in %s, which runs %v; the other side runs %v", project, side, here, there)
		}
	}
}

func (s *dockerServer) reboot() {
	s.Helper()
	before := s.sh(readBootID)
	s.trySSH("h1", "systemctl reboot") // the connection may break first
	s.awaitBoot("h1", before)
}

// powerCycle cuts the power, and waits until Docker and skein answer again.
func (s *dockerServer) powerCycle() {
	s.Helper()
	s.cutPower("h1")
	s.hostCommand("start", "h1")
	s.awaitScript("docker ps && skein get nodes")
}

// grow adds the servers h2 and h3.
func (s *dockerServer) grow() string {
	s.Helper()
	s.hostCommand("up", "--hosts", "3")
	return s.cluster("up", "--package", testPackages("current"), "h1", "h2", "h3")
}

// serverCommand is a command that runs in the background, on a terminal of the server.
type serverCommand struct {
	s         *dockerServer
	log       string
	interrupt func() // presses Ctrl-C
	done      chan struct{}
	code      int // valid once done is closed
}

// start starts a command line in /srv/stacks.
func (s *dockerServer) start(command string) *serverCommand {
	s.Helper()
	c := &serverCommand{s: s, log: filepath.Join(s.TempDir(), "output"), done: make(chan struct{})}
	log, err := os.Create(c.log)
	s.check(err)
	defer log.Close()

	cmd := s.command("ssh", "-tt", "-o", "ServerAliveInterval=5", "h1", "cd /srv/stacks; "+command)
	cmd.Stdout = log
	cmd.Stderr = log
	keyboard, err := cmd.StdinPipe()
	s.check(err)
	c.interrupt = func() { fmt.Fprint(keyboard, "\x03") }
	s.check(cmd.Start())
	s.Cleanup(func() { _ = cmd.Process.Kill() })

	go func() {
		_ = cmd.Wait()
		c.code = cmd.ProcessState.ExitCode()
		close(c.done)
	}()
	return c
}

func (c *serverCommand) output() string {
	text, err := os.ReadFile(c.log)
	c.s.check(err)
	return string(text)
}

// awaitText returns as soon as the command has printed a text.
func (c *serverCommand) awaitText(text string) {
	c.s.Helper()
	c.awaitCondition(fmt.Sprintf("the text %q", text), func() bool { return strings.Contains(c.output(), text) })
}

func (c *serverCommand) awaitCondition(what string, reached func() bool) {
	c.s.Helper()
	deadline := time.After(moveTimeout)
	for !reached() {
		select {
		case <-time.After(10 * time.Millisecond):
			continue
		case <-c.done:
		case <-deadline:
		}
		if !reached() {
			c.s.Fatalf("the command did not reach %s:\n%s", what, c.output())
		}
	}
}

// wait waits until the command has exited. It logs and returns the output.
func (c *serverCommand) wait() (output string, code int) {
	c.s.Helper()
	select {
	case <-c.done:
	case <-time.After(moveTimeout):
		c.s.Fatalf("the command did not exit:\n%s", c.output())
	}
	c.s.Logf("exit code %d:\n%s", c.code, c.output())
	return c.output(), c.code
}
