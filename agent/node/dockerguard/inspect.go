package dockerguard

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/agent/node/inspect"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/network"
)

// uidPrefix turns the ID of a container into a UID that no Pod has.
const uidPrefix = "docker:"

// A target is a container that the leader may examine.
type target struct {
	namespace string
	id        string
	pid       int
	address   netip.Addr
}

// connect returns the client of a daemon that runs.
func (g *Guard) connect() (*dockerengine.Client, error) {
	if g.cfg.Host == nil {
		return nil, errors.New("its agent is not the host's systemd service, and so does not use Docker")
	}
	if g.cfg.Host.DaemonPID() == 0 {
		return nil, errors.New("it finds no Docker engine that runs as root, with the default socket and PID file")
	}
	return g.cfg.Host.Connect(), nil
}

// EngineID returns the ID of the engine that the guard watches.
func (g *Guard) EngineID(ctx context.Context) (string, error) {
	engine, err := g.connect()
	if err != nil {
		return "", err
	}
	defer engine.Close()

	info, err := engine.Info(ctx)
	return info.ID, err
}

// Containers returns the running services of a namespace's project, and makes them known to Sandboxes. It
// omits those that share the network of another container.
func (g *Guard) Containers(ctx context.Context, namespace string) (found []*skeinv1.DockerContainer, _ error) {
	p, err := object.DockerProjectOf(g.cfg.Replica.Store(), namespace)
	if err != nil {
		return nil, err
	}
	if p == nil || p.Node != g.cfg.Node {
		return nil, fmt.Errorf("project %s is not linked with its Docker engine", namespace)
	}

	engine, err := g.connect()
	if err != nil {
		return nil, err
	}
	defer engine.Close()
	containers, err := engine.ProjectContainers(ctx, p.Name)
	if err != nil {
		return nil, err
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	maps.DeleteFunc(g.inspected, func(_ string, t target) bool { return t.namespace == namespace })
	for _, c := range containers {
		isServing := c.State.Running && !c.State.Restarting && !c.State.Paused
		if !isServing || dockerengine.IsOneOff(c) || c.HostConfig.NetworkMode.IsContainer() {
			continue
		}
		g.inspected[uidPrefix+c.ID] = target{namespace: namespace, id: c.ID, pid: c.State.Pid, address: addressOf(c)}
		found = append(found, describe(c))
	}
	return found, nil
}

func addressOf(c dockerengine.Container) netip.Addr {
	for _, name := range slices.Sorted(maps.Keys(c.NetworkSettings.Networks)) {
		if endpoint := c.NetworkSettings.Networks[name]; endpoint != nil && endpoint.IPAddress.IsValid() {
			return endpoint.IPAddress
		}
	}
	return netip.Addr{}
}

func describe(c dockerengine.Container) *skeinv1.DockerContainer {
	out := &skeinv1.DockerContainer{
		Uid: uidPrefix + c.ID, Service: dockerengine.Service(c), Labels: c.Config.Labels, Published: map[int32]int32{},
		HostNetwork: c.HostConfig.NetworkMode.IsHost(), HasHealthCheck: c.State.Health != nil,
		MountsSocket: slices.ContainsFunc(c.Mounts, func(m dockerengine.Mount) bool { return path.Base(m.Source) == "docker.sock" }),
	}
	for port, bindings := range c.HostConfig.PortBindings {
		if port.Proto() == "tcp" && len(bindings) > 0 {
			public, _ := strconv.ParseUint(bindings[0].HostPort, 10, 16) // 0 if Docker chooses it
			out.Published[int32(port.Num())] = int32(public)
		}
	}

	for port, bindings := range c.NetworkSettings.Ports {
		for _, b := range bindings {
			if public, err := strconv.ParseUint(b.HostPort, 10, 16); err == nil && port.Proto() == "tcp" {
				out.HostPorts = append(out.HostPorts, int32(public))
			}
		}
	}
	for _, endpoint := range c.NetworkSettings.Networks {
		if endpoint != nil && endpoint.IPAddress.IsValid() {
			out.Addresses = append(out.Addresses, endpoint.IPAddress.String())
		}
		if endpoint != nil && endpoint.Gateway.IsValid() {
			out.Gateways = append(out.Gateways, endpoint.Gateway.String())
		}
	}
	return out
}

// Sandboxes adds the containers that Guard.Containers has returned to the network namespaces of Pods.
type Sandboxes struct {
	Guard *Guard
	Pods  inspect.Sandboxes
	// PodAddress returns the address of a Pod.
	PodAddress func(uid string) netip.Addr
}

func isDocker(uid string) bool { return strings.HasPrefix(uid, uidPrefix) }

func (s Sandboxes) target(uid string) (target, error) {
	s.Guard.mu.Lock()
	t, known := s.Guard.inspected[uid]
	s.Guard.mu.Unlock()

	if !known || !s.Guard.cfg.Host.IsAlive(t.id, t.pid) {
		return target{}, fs.ErrNotExist
	}
	return t, nil
}

// Address returns the address of a Pod or a container. It is invalid if there is none.
func (s Sandboxes) Address(uid string) netip.Addr {
	if !isDocker(uid) {
		return s.PodAddress(uid)
	}
	t, _ := s.target(uid) // Dial reports the error
	return t.address
}

// Listeners implements inspect.Sandboxes.
func (s Sandboxes) Listeners(uid string) ([]netip.AddrPort, error) {
	if !isDocker(uid) {
		return s.Pods.Listeners(uid)
	}
	t, err := s.target(uid)
	if err != nil {
		return nil, err
	}
	return s.Guard.cfg.Host.Listeners(t.pid)
}

// UDPSockets implements inspect.Sandboxes. A move does not compare UDP ports.
func (s Sandboxes) UDPSockets(uid string) ([]netip.AddrPort, error) {
	if isDocker(uid) {
		return nil, errors.ErrUnsupported
	}
	return s.Pods.UDPSockets(uid)
}

// Dial implements inspect.Sandboxes.
func (s Sandboxes) Dial(ctx context.Context, uid, protocol, address string) (net.Conn, error) {
	if !isDocker(uid) {
		return s.Pods.Dial(ctx, uid, protocol, address)
	}
	t, err := s.target(uid)
	if err != nil {
		return nil, err
	}
	return s.Guard.cfg.Host.Dial(ctx, t.pid, protocol, address)
}

var _ inspect.MoveSandboxes = Sandboxes{}

// A simulated runtime or host lists no connections.
type (
	podConnections interface {
		Connections(pod string) (incoming, outgoing []network.Connection, _ error)
	}
	processConnections interface {
		Connections(pid int) (incoming, outgoing []network.Connection, _ error)
	}
)

// Connections returns the established TCP connections in the network namespace of a process.
func (Local) Connections(pid int) (incoming, outgoing []network.Connection, _ error) {
	return network.ConnectionsOfProcess(pid)
}

// Outgoing implements inspect.MoveSandboxes.
func (s Sandboxes) Outgoing(uid string) (outgoing []network.Connection, err error) {
	if !isDocker(uid) {
		if pods, lists := s.Pods.(podConnections); lists {
			_, outgoing, err = pods.Connections(uid)
		}
		return outgoing, err
	}

	t, err := s.target(uid)
	if host, lists := s.Guard.cfg.Host.(processConnections); lists && err == nil {
		_, outgoing, err = host.Connections(t.pid)
	}
	return outgoing, err
}

// DialHost implements inspect.MoveSandboxes.
func (s Sandboxes) DialHost(ctx context.Context, address netip.AddrPort) (net.Conn, error) {
	if s.Guard.cfg.Host == nil {
		return nil, errors.ErrUnsupported
	}
	return s.Guard.cfg.Host.Dial(ctx, os.Getpid(), "tcp", address.String())
}
