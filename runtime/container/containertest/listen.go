package containertest

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"syscall"

	"github.com/skein-dev/skein/runtime/container"
)

// Listeners returns the Ports of a Pod's running containers.
func (d *Driver) Listeners(pod string) ([]netip.AddrPort, error) {
	return d.sockets(pod, func(p Process) []uint16 { return p.Ports })
}

// UDPSockets returns the UDPPorts of a Pod's running containers.
func (d *Driver) UDPSockets(pod string) ([]netip.AddrPort, error) {
	return d.sockets(pod, func(p Process) []uint16 { return p.UDPPorts })
}

func (d *Driver) sockets(pod string, portsOf func(Process) []uint16) (listeners []netip.AddrPort, _ error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if _, ok := d.sandboxes[pod]; !ok {
		return nil, fmt.Errorf("sandbox of %s: %w", pod, container.ErrNotFound)
	}
	for id, b := range d.instances {
		if id.Pod != pod || b.status.State != container.Running {
			continue
		}
		for _, port := range portsOf(b.proc) {
			listeners = append(listeners, netip.AddrPortFrom(netip.IPv4Unspecified(), port))
		}
	}
	return listeners, nil
}

// HTTP returns a Process.Dial that serves one HTTP/1 request on each connection to a port.
func HTTP(port uint16, handler http.Handler) func(network, address string) (net.Conn, error) {
	return func(_, address string) (net.Conn, error) {
		if _, p, _ := net.SplitHostPort(address); p != fmt.Sprint(port) {
			return nil, syscall.ECONNREFUSED
		}

		client, server := net.Pipe()
		go serveOnce(server, handler)
		return client, nil
	}
}

func serveOnce(conn net.Conn, handler http.Handler) {
	defer func() { _ = conn.Close() }()
	request, err := http.ReadRequest(bufio.NewReader(conn))
	if err != nil {
		return
	}

	recorder := httptest.NewRecorder()
	handler.ServeHTTP(recorder, request)
	response := recorder.Result()
	defer func() { _ = response.Body.Close() }()
	_ = response.Write(conn) // the client may have disconnected
}
