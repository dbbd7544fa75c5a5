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
	composeProgram = ".cache/docker-compose/bin/docker-compose"
	// dockerPool replaces the default address pools, which have room for only 30 projects.
	dockerPool = "--default-address-pool=base=172.20.0.0/14,size=24"
)

// A dockerServer is a Docker Engine in its own namespaces, like a node of dockerCluster. It
// implements server.
type dockerServer struct {
	ctx  context.Context // cancels every command
	name string
	init *exec.Cmd // PID 1; nil while the power is off
}

func startDockerServer(ctx context.Context, name, archive string) (server, error) {
	version, err := dockerVersion(ctx)
	if err != nil {
		return nil, err
	}
	fmt.Fprintln(os.Stderr, "bench: Docker's version is", version)

	d := &dockerServer{ctx: ctx, name: name}
	d.down() // left over from a run that was killed
	if err := d.up(archive); err != nil {
		d.down()
		return nil, err
	}
	return d, nil
}

func (d *dockerServer) prefix() string  { return "skein-" + d.name }
func (d *dockerServer) dataDir() string { return filepath.Join("/run", d.prefix(), serverNode) }

func (d *dockerServer) up(archive string) error {
	if err := runQuiet(d.ctx, "sh", "-ec", dockerSwitchScript, "sh", d.prefix()); err != nil {
		return err
	}
	if err := d.powerOn(); err != nil {
		return err
	}
	return pollUntil(d.ctx, "load the image", func() (bool, error) {
		_, err := runDockerClient(d.ctx, d.dataDir(), "docker", "load", "--input", archive)
		return true, err
	})
}

func (d *dockerServer) apply(project, file string) error {
	_, err := runDockerClient(d.ctx, d.dataDir(), composeProgram, "-f", file, "-p", project, "up", "--detach")
	return err
}

func (d *dockerServer) status() error {
	_, err := runDockerClient(d.ctx, d.dataDir(), composeProgram, "ls")
	return err
}

func (d *dockerServer) running() (int, error) {
	out, err := runDockerClient(d.ctx, d.dataDir(), "docker", "ps", "--quiet", "--filter", "status=running")
	return len(strings.Fields(out)), err
}

func (d *dockerServer) processes() ([]int, error) {
	pids, err := processesIn(place.Node(d.name, serverNode))
	return slices.DeleteFunc(pids, func(pid int) bool { return pid == d.init.Process.Pid }), err
}

func (d *dockerServer) powerOn() (err error) {
	if err := runQuiet(d.ctx, "sh", "-ec", dockerLinkScript, "sh", d.prefix(), serverNode, dockerAddress(serverNode)); err != nil {
		return err
	}
	d.init, err = startEngine(d.name, serverNode, d.dataDir(), dockerPool)
	return err
}

// powerOff kills the processes in the server's network namespace. When PID 1 dies, the kernel removes
// the containers and the mounts.
func (d *dockerServer) powerOff() error {
	pids, err := processesIn(place.Node(d.name, serverNode))
	if err != nil {
		return err
	}
	for _, pid := range pids {
		_ = syscall.Kill(pid, syscall.SIGKILL) // may have exited
	}
	if d.init != nil {
		_ = d.init.Wait() // reports the SIGKILL
		d.init = nil
	}

	err = pollUntil(d.ctx, "remove cgroups", func() (bool, error) { return true, testcgroup.RemoveAll(d.prefix()) })
	return errors.Join(err, deleteServerNetwork(d.ctx, d.name))
}

func (d *dockerServer) down() {
	d.ctx = context.WithoutCancel(d.ctx)
	exists := func(node string) bool {
		_, err := os.Stat(place.Node(d.name, node).Path)
		return err == nil
	}

	var errs []error
	if exists(serverNode) {
		errs = append(errs, d.powerOff())
	}
	if exists("switch") {
		errs = append(errs, runQuiet(d.ctx, "ip", "netns", "delete", d.prefix()+"-switch"))
	}
	errs = append(errs, os.RemoveAll(filepath.Dir(d.dataDir())))
	if err := errors.Join(errs...); err != nil {
		fmt.Fprintln(os.Stderr, "bench: stop Docker:", err)
	}
}
