package dockerguard

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/hostjobs"
	"github.com/skein-dev/skein/runtime/network"
)

// A Host is the node's view of a Docker engine. Only the client needs a daemon that responds.
type Host interface {
	// Connect returns a new client, because an upgrade of the engine may change its API version.
	Connect() *dockerengine.Client
	// DaemonPID returns 0 if the daemon does not run. It does not start the daemon.
	DaemonPID() int
	// HasSocket reports whether the daemon's socket exists. systemd creates it before the daemon starts.
	HasSocket() bool

	// SetBootAddresses sets the addresses that the host has from its next boot on.
	SetBootAddresses(addresses []netip.Addr) error

	// Jobs returns the lines of the host's jobs that use some projects through Docker.
	Jobs(projects []hostjobs.Project) []hostjobs.Job

	// IsAlive reports whether a process belongs to the container with an ID.
	IsAlive(id string, pid int) bool
	// Kill sends SIGKILL to a process if IsAlive is true for it.
	Kill(id string, pid int) error

	// Listeners and Dial work in the network namespace of a process.
	Listeners(pid int) ([]netip.AddrPort, error)
	Dial(ctx context.Context, pid int, network, address string) (net.Conn, error)
}

// Local is the Host on which the agent runs.
type Local struct {
	Socket string // of the engine
	BootUnit
}

// Connect implements Host.
func (l Local) Connect() *dockerengine.Client { return dockerengine.New(l.Socket) }

// DaemonPID implements Host.
func (l Local) DaemonPID() int { return dockerengine.DaemonPID(l.Socket) }

// HasSocket implements Host.
func (l Local) HasSocket() bool {
	_, err := os.Stat(l.Socket)
	return err == nil
}

// Jobs implements Host.
func (Local) Jobs(projects []hostjobs.Project) []hostjobs.Job { return hostjobs.Find("/", projects) }

// IsAlive implements Host. The name of a container's cgroup has its ID, so a PID from an earlier boot
// does not match.
func (Local) IsAlive(id string, pid int) bool {
	cgroups, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cgroup")
	return err == nil && id != "" && strings.Contains(string(cgroups), id)
}

// Kill implements Host.
func (l Local) Kill(id string, pid int) error {
	process, err := os.FindProcess(pid) // its descriptor keeps the signal from reaching a later process
	if err != nil {
		return err
	}
	defer func() { _ = process.Release() }()
	if !l.IsAlive(id, pid) {
		return nil
	}

	err = process.Signal(unix.SIGKILL)
	if err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("kill process %d: %w", pid, err)
	}
	return nil
}

// Listeners implements Host.
func (Local) Listeners(pid int) ([]netip.AddrPort, error) { return network.ListenersOfProcess(pid) }

// Dial implements Host.
func (Local) Dial(ctx context.Context, pid int, protocol, address string) (net.Conn, error) {
	return network.DialAsProcess(ctx, pid, protocol, address)
}
