//go:build lab

package composetest

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/dev/testcgroup"
)

// docker is a private Docker Engine in its own mount, network and PID namespaces.
type docker struct {
	socket  string
	netns   string
	version string
}

// dockerAddress is the simulated LAN address of the Docker host.
const dockerAddress = "192.0.2.1"

// dockerScript starts the engine. Its arguments are a directory, a cgroup and dockerAddress.
const dockerScript = `
mount -t proc proc /proc
mount -t tmpfs tmpfs /run
test ! -d /etc/docker || mount -t tmpfs tmpfs /etc/docker
ip link set lo up
ip link add lan type veth peer name lan-peer
ip address add "$3/24" dev lan
ip link set lan up
ip link set lan-peer up
exec dockerd --host "unix://$1/sock" --data-root "$1/data" --cgroup-parent "/$2" \
	--default-address-pool base=172.20.0.0/14,size=24
`

func startDocker(t *testing.T, r *registry) *docker {
	t.Helper()
	dir := t.TempDir()
	cgroup := fmt.Sprint("composetest-", os.Getpid())
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.Command("sh", "-ec", dockerScript, "sh", dir, cgroup, dockerAddress)
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWPID | syscall.CLONE_NEWNET,
		Unshareflags: syscall.CLONE_NEWNS, // also makes all mounts private
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		// The engine is PID 1 in its namespace, so killing it also removes its containers and
		// mounts.
		cmd.Process.Kill()
		cmd.Wait()
		if err := testcgroup.RemoveAll(cgroup); err != nil {
			t.Errorf("remove cgroups: %v", err)
		}
	})

	d := &docker{socket: "unix://" + dir + "/sock", netns: fmt.Sprintf("/proc/%d/ns/net", cmd.Process.Pid)}
	engine := poll(nil, func() observation {
		out, err := d.client("version", "--format", "{{.Server.Version}}")
		return observation{text: out, failed: err != nil}
	})
	if engine.failed {
		text, _ := os.ReadFile(log.Name())
		t.Fatalf("Docker did not start:\n%s", text)
	}
	compose, err := exec.Command(*composeProgram, "version", "--short").Output()
	if err != nil {
		t.Fatalf("run Docker Compose: %v", err)
	}
	d.version = fmt.Sprintf("Docker Engine %s, Compose %s", engine.text, strings.TrimSpace(string(compose)))

	// Serve the registry at the same address in the engine's network namespace.
	var listener net.Listener
	err = inNetns(d.netns, func() (err error) {
		listener, err = net.Listen("tcp4", r.server.Listener.Addr().String())
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	go r.server.Config.Serve(listener)
	t.Cleanup(func() { listener.Close() })
	if _, err := d.client("pull", r.baseImage()); err != nil {
		t.Fatal(err)
	}
	return d
}

// client runs the docker command against this engine.
func (d *docker) client(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "docker", args...)
	cmd.Env = []string{"DOCKER_HOST=" + d.socket}
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("docker %q: %w: %s", args, err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}

func (d *docker) command(ctx context.Context, args []string) *exec.Cmd {
	var global, rest []string
	for i := 1; i < len(args); i++ {
		switch arg := args[i]; {
		case arg == "--": // Compose needs no separator before the command
			rest = append(rest, args[i+1:]...)
			i = len(args)
		case args[0] == "up" && (arg == "-f" || arg == "--profile" || arg == "--env-file"):
			global = append(global, arg, args[i+1])
			i++
		case arg == "--node": // Docker has only one node
			i++
		case arg == "--pull":
			rest = append(rest, "--pull", "always")
		case arg != "--no-wait":
			rest = append(rest, arg)
		}
	}
	switch args[0] {
	case "up":
		args = slices.Concat(global, []string{"up", "--detach"}, rest)
	case "discard":
		args = []string{"--project-name", rest[0], "down", "--volumes", "--remove-orphans", "--timeout", "0"}
	default:
		args = append([]string{args[0]}, rest...)
	}
	cmd := exec.CommandContext(ctx, *composeProgram, args...)
	cmd.Env = []string{"DOCKER_HOST=" + d.socket}
	return cmd
}

func (d *docker) states(p *project, service string) ([]string, error) {
	ids, err := d.client("ps", "--all", "--quiet",
		"--filter", "label=com.docker.compose.project="+p.name,
		"--filter", "label=com.docker.compose.service="+service,
		"--filter", "label=com.docker.compose.oneoff=False")
	if err != nil || ids == "" {
		return nil, err
	}
	out, err := d.client(append([]string{"inspect"}, strings.Fields(ids)...)...)
	if err != nil {
		return nil, err
	}
	var containers []struct {
		State struct {
			Status   string
			ExitCode int
			Health   *struct{ Status string }
		}
	}
	if err := json.Unmarshal([]byte(out), &containers); err != nil {
		return nil, err
	}
	var states []string
	for _, c := range containers {
		switch s := c.State; {
		case s.Status == "created":
			// Compose creates all containers first; one that never started does not count.
		case s.Status == "exited":
			states = append(states, fmt.Sprint("exited ", s.ExitCode))
		case s.Status != "running":
			states = append(states, "starting")
		case s.Health != nil && s.Health.Status != "healthy":
			states = append(states, "unready")
		default:
			states = append(states, "running")
		}
	}
	return states, nil
}

func (d *docker) hosts() []host {
	return []host{{address: dockerAddress, netns: d.netns, client: d.netns}}
}
