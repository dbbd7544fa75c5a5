package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/skein-dev/skein/agent/lab/place"
	"github.com/skein-dev/skein/internal/dev/testcgroup"
)

const (
	dockerLab = "dockerbench"
	// dockerPrefix names the cgroup, and starts the names of the network namespaces as in a lab.
	dockerPrefix = "skein-" + dockerLab
	// dockerDir is on the same file system as a lab's data, so that fsync costs the same.
	dockerDir = "/run/" + dockerPrefix
)

// dockerSwitchScript creates a switch without an uplink. Its argument is dockerPrefix.
const dockerSwitchScript = `
ip netns add "$1-switch"
ip -n "$1-switch" link add br0 up type bridge
`

// dockerLinkScript connects a node to the switch. Its arguments are dockerPrefix, the node and its
// address.
const dockerLinkScript = `
ip netns add "$1-$2"
ip -n "$1-switch" link add "$2" up master br0 type veth peer name eth0 netns "$1-$2"
ip -n "$1-$2" address add "$3/24" dev eth0
ip -n "$1-$2" link set eth0 up
ip -n "$1-$2" link set lo up
`

// dockerInitScript is a node's PID 1. It hides the host's directories that Docker reads or writes,
// starts the engine and reaps orphans. Its arguments are a prefix like dockerPrefix, the node, its
// directory, and flags for the engine. It drops its copies of the labs' mounts, which would keep their
// devices in use.
const dockerInitScript = `
cgroup=/$1/$2
hostname "$2"
mount -t proc proc /proc
for dir in /run/skein/lab/*; do
	! mountpoint -q "$dir" || umount --lazy --no-mtab "$dir"
done
mount --bind "$3" /var/lib
shift 3
for dir in /run /opt /etc/docker; do
	test ! -d $dir || mount -t tmpfs tmpfs $dir
done
dockerd --host unix:///var/lib/docker.sock --cgroup-parent "$cgroup" "$@" &
wait
`

// A dockerCluster is a Docker Swarm of managers with default settings. Each engine has its own
// network, mount, PID and UTS namespaces. It implements orchestrator.
type dockerCluster struct {
	ctx   context.Context // cancels every command
	files *beaconFiles
	inits map[string]*exec.Cmd // PID 1 of each node
}

func dockerVersion(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, "dockerd", "--version").Output()
	var major, minor, patch int
	if err == nil {
		_, err = fmt.Sscanf(string(out), "Docker version %d.%d.%d", &major, &minor, &patch)
	}
	if err != nil {
		return "", fmt.Errorf("read Docker's version: %w", err)
	}
	return fmt.Sprintf("%d.%d.%d", major, minor, patch), nil
}

func dockerAddress(node string) string { return "192.0.2." + strings.TrimPrefix(node, "n") }

func startDockerCluster(ctx context.Context, files *beaconFiles) (orchestrator, error) {
	d := &dockerCluster{ctx: ctx, files: files, inits: map[string]*exec.Cmd{}}
	d.down() // left over from a run that was killed
	if err := d.up(); err != nil {
		d.down()
		return nil, err
	}
	return d, nil
}

func (d *dockerCluster) up() error {
	if err := runQuiet(d.ctx, "sh", "-ec", dockerSwitchScript, "sh", dockerPrefix); err != nil {
		return err
	}
	for _, node := range versusNodes {
		if err := d.boot(node); err != nil {
			return fmt.Errorf("start node %s: %w", node, err)
		}
	}
	for _, node := range versusNodes {
		err := pollUntil(d.ctx, "load the image on "+node, func() (bool, error) {
			_, err := d.docker(node, "load", "--input", d.files.archive)
			return true, err
		})
		if err != nil {
			log, _ := os.ReadFile(filepath.Join(dockerDir, node, "log")) // only adds detail
			return fmt.Errorf("%w\n%s", err, log[max(0, len(log)-1000):])
		}
	}
	if _, err := d.docker("n1", "swarm", "init", "--advertise-addr", dockerAddress("n1")); err != nil {
		return err
	}
	token, err := d.docker("n1", "swarm", "join-token", "--quiet", "manager")
	if err != nil {
		return err
	}
	for _, node := range versusNodes[1:] {
		if _, err := d.docker(node, "swarm", "join", "--token", token, dockerAddress("n1")); err != nil {
			return err
		}
	}
	return pollUntil(d.ctx, "wait for all managers", func() (bool, error) {
		out, err := d.docker("n1", "node", "ls", "--format", "{{.Status}} {{.ManagerStatus}}")
		return strings.Count(out, "Ready Leader")+strings.Count(out, "Ready Reachable") == len(versusNodes), err
	})
}

func (d *dockerCluster) boot(node string) error {
	if err := runQuiet(d.ctx, "sh", "-ec", dockerLinkScript, "sh", dockerPrefix, node, dockerAddress(node)); err != nil {
		return err
	}
	cmd, err := startEngine(dockerLab, node, filepath.Join(dockerDir, node))
	if err != nil {
		return err
	}
	d.inits[node] = cmd
	return nil
}

// startEngine runs dockerInitScript in a node's network namespace, and returns the node's PID 1.
func startEngine(lab, node, dir string, flags ...string) (*exec.Cmd, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()

	args := append([]string{"-ec", dockerInitScript, "sh", "skein-" + lab, node, dir}, flags...)
	cmd := exec.Command("sh", args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Setsid:       true,
		Cloneflags:   syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS,
		Unshareflags: syscall.CLONE_NEWNS, // also makes all mounts private
	}
	if err := place.Node(lab, node).Do(cmd.Start); err != nil {
		return nil, err
	}
	return cmd, nil
}

// docker runs the CLI against a node's engine.
func (d *dockerCluster) docker(node string, args ...string) (string, error) {
	return runDockerClient(d.ctx, filepath.Join(dockerDir, node), "docker", args...)
}

// runDockerClient runs a program against the engine that was started with dir.
func runDockerClient(ctx context.Context, dir, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = dockerClientEnv(dir)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w: %s", program, strings.Join(args, " "), err, strings.TrimSpace(stderr.String()))
	}
	return strings.TrimSpace(string(out)), nil
}

func dockerClientEnv(dir string) []string {
	return []string{"DOCKER_HOST=unix://" + filepath.Join(dir, "docker.sock"), "DOCKER_CONFIG=" + filepath.Dir(dir)}
}

// deploy refers to the image by its ID. With a tag, Swarm would contact a registry for every task.
func (d *dockerCluster) deploy(name string, replicas int) error {
	_, err := d.docker("n1", "service", "create", "--detach", "--no-resolve-image", "--name", name, "--replicas", fmt.Sprint(replicas),
		"--mount", "type=bind,readonly,source="+d.files.socketDir+",target="+beaconMount, d.files.imageID)
	return err
}

func (d *dockerCluster) remove(name string) error {
	_, err := d.docker("n1", "service", "rm", name)
	return err
}

func (d *dockerCluster) empty() (bool, error) {
	for _, node := range versusNodes {
		if out, err := d.docker(node, "ps", "--all", "--quiet"); err != nil || out != "" {
			return false, err
		}
	}
	return true, nil
}

func (d *dockerCluster) leader() (string, error) {
	out, err := d.docker("n1", "node", "ls", "--format", `{{if eq .ManagerStatus "Leader"}}{{.Hostname}}{{end}}`)
	if err == nil && out == "" {
		err = errors.New("the cluster has no leader")
	}
	return out, err
}

func (d *dockerCluster) network(node string) place.Place { return place.Node(dockerLab, node) }

func (d *dockerCluster) processes(node string) ([]int, error) {
	pids, err := processesIn(d.network(node))
	return slices.DeleteFunc(pids, func(pid int) bool { return pid == d.inits[node].Process.Pid }), err
}

// kill kills a node's PID 1. The kernel then removes the node's other processes and its mounts.
func (d *dockerCluster) kill(node string) error { return d.inits[node].Process.Kill() }

func (d *dockerCluster) down() {
	ctx := context.WithoutCancel(d.ctx)
	var errs []error
	for _, node := range append([]string{"switch"}, versusNodes...) {
		name := dockerPrefix + "-" + node
		if _, err := os.Stat("/run/netns/" + name); err != nil {
			continue
		}
		pids, err := processesIn(d.network(node)) // includes the node's PID 1
		for _, pid := range pids {
			_ = syscall.Kill(pid, syscall.SIGKILL) // may have exited
		}
		errs = append(errs, err, runQuiet(ctx, "ip", "netns", "delete", name))
	}
	errs = append(errs, pollUntil(ctx, "remove cgroups", func() (bool, error) { return true, testcgroup.RemoveAll(dockerPrefix) }))
	for _, cmd := range d.inits {
		_ = cmd.Wait() // reports the SIGKILL
	}
	if err := errors.Join(append(errs, os.RemoveAll(dockerDir))...); err != nil {
		fmt.Fprintln(os.Stderr, "bench: stop Docker:", err)
	}
}
