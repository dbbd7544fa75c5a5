//go:build cgo

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/opencontainers/runc/libcontainer"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// run creates a container and starts its init process.
func (s *server) run(r *request) (*libcontainer.Process, error) {
	var spec specs.Spec
	if err := readJSON(filepath.Join(r.bundle, "config.json"), &spec); err != nil {
		return nil, err
	}
	p, err := newProcess(spec.Process, s.memlock)
	if err != nil {
		return nil, err
	}
	p.Init = true
	config, err := convert(r.id, r.bundle, &spec)
	if err != nil {
		return nil, err
	}
	c, err := libcontainer.Create(s.root, r.id, config)
	if err != nil {
		return nil, err
	}
	if err := r.start(c, p, spec.Process.Terminal); err != nil {
		// If init died early, a thread of libcontainer is still blocked opening this FIFO.
		if fd, err := unix.Open(filepath.Join(s.root, r.id, "exec.fifo"), unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0); err == nil {
			_ = unix.Close(fd)
		}
		_ = c.Destroy() // the driver removes anything that is left
		return nil, err
	}
	return p, nil
}

// exec starts another process in a running container.
func (s *server) exec(r *request) (*libcontainer.Process, error) {
	c, err := libcontainer.Load(s.root, r.id)
	if err != nil {
		return nil, err
	}
	switch status, err := statusOnceThawed(c); {
	case err != nil:
		return nil, err
	case status == libcontainer.Stopped, status == libcontainer.Paused:
		return nil, fmt.Errorf("cannot exec in a %s container", status)
	}
	var spec specs.Process
	if err := readJSON(r.process, &spec); err != nil {
		return nil, err
	}
	p, err := newProcess(&spec, s.memlock)
	if err != nil {
		return nil, err
	}
	return p, r.start(c, p, spec.Terminal)
}

// statusOnceThawed waits while the container's cgroup v2 is frozen, and then returns the
// container's status. libcontainer does not notice a frozen parent cgroup. A child that is cloned
// into a frozen cgroup stops before execve and blocks the thread that cloned it. The next garbage
// collection would wait for that thread, and would thereby block all requests.
func statusOnceThawed(c *libcontainer.Container) (libcontainer.Status, error) {
	state, err := c.State()
	if err != nil {
		return 0, err
	}
	for start := time.Now(); state.CgroupPaths[""] != ""; time.Sleep(10 * time.Millisecond) {
		events, _ := os.ReadFile(filepath.Join(state.CgroupPaths[""], "cgroup.events")) // a deleted cgroup is not frozen
		if !strings.Contains(string(events), "frozen 1") {
			break
		}
		if time.Since(start) > time.Minute {
			return libcontainer.Paused, nil
		}
	}
	return c.Status()
}

// start runs p in c and writes the PID file. If start returns an error, p is not running.
func (r *request) start(c *libcontainer.Container, p *libcontainer.Process, terminal bool) error {
	if terminal {
		console, err := dial(r.console)
		if err != nil {
			return err
		}
		defer console.Close()
		p.ConsoleSocket = console
	} else {
		p.Stdin = r.stdio[0]
		p.Stdout = r.stdio[1]
		p.Stderr = r.stdio[2]
	}
	err := c.Run(p)
	if err == nil && r.pidFile != "" {
		var pid int
		if pid, err = p.Pid(); err == nil {
			err = atomicfile.WriteUnsynced(r.pidFile, []byte(strconv.Itoa(pid)))
		}
	}
	if err != nil {
		kill(p)
	}
	return err
}

// dial connects to the socket to which init sends the master side of its terminal.
func dial(path string) (*os.File, error) {
	if path == "" {
		return nil, errors.New("a terminal needs --console-socket")
	}
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Net: "unix", Name: path})
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	return conn.File()
}

func readJSON(path string, v any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, v); err != nil {
		return fmt.Errorf("parse %s: %w", path, err)
	}
	return nil
}
