//go:build lab

package composetest

import (
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netns"
)

// host is a host on which ports are published.
type host struct {
	address string
	netns   string // the path of its network namespace
	client  string // the path of the network namespace from which it is probed
}

// inNetns runs f in a network namespace. Sockets that f creates stay in that namespace.
func inNetns(path string, f func() error) error {
	target, err := netns.GetFromPath(path)
	if err != nil {
		return err
	}
	defer target.Close()
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	original, err := netns.Get()
	if err != nil {
		return err
	}
	defer original.Close()
	if err := netns.Set(target); err != nil {
		return err
	}
	// Restore the thread's namespace: "lab down" kills every process that it finds in a node's
	// namespace.
	defer func() {
		if err := netns.Set(original); err != nil {
			panic(fmt.Sprint("restore network namespace: ", err))
		}
	}()
	return f()
}

const closed = "closed"

// probe sends a request to a published port. words has the form "[--udp] [--loopback] PORT". Every
// host must give the same response. A loopback port exists only on the host that runs the service,
// so one responding host is enough in that case.
func (p *project) probe(words []string, want string) observation {
	port := words[len(words)-1]
	loopback := slices.Contains(words, "--loopback")
	network := "tcp"
	if slices.Contains(words, "--udp") {
		network = "udp"
	}
	var answers []string
	var detail strings.Builder
	for _, h := range p.engine.hosts() {
		if loopback {
			h.address = "127.0.0.1"
			h.client = h.netns
		}
		answer, err := request(h.client, network, net.JoinHostPort(h.address, port))
		if err != nil {
			answer = closed
			fmt.Fprintln(&detail, err)
		}
		answers = append(answers, answer)
	}
	slices.Sort(answers)
	answers = slices.Compact(answers)
	if loopback && len(answers) > 1 {
		answers = slices.DeleteFunc(answers, func(answer string) bool { return answer == closed })
	}
	got := strings.Join(answers, ", ")
	return observation{text: got + "\n", failed: got != want, detail: detail.String()}
}

// request returns the body of an HTTP response, or the reply to a datagram.
func request(from, network, address string) (string, error) {
	const timeout = 5 * time.Second
	var conn net.Conn
	err := inNetns(from, func() (err error) {
		conn, err = net.DialTimeout(network, address, timeout)
		return err
	})
	if err != nil {
		return "", err
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(timeout))
	if _, err := io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n"); err != nil {
		return "", err
	}
	if network == "udp" {
		answer := make([]byte, 512)
		n, err := conn.Read(answer)
		return string(answer[:n]), err
	}
	response, err := io.ReadAll(conn)
	if err != nil {
		return "", err
	}
	_, body, ok := strings.Cut(string(response), "\r\n\r\n")
	if !ok {
		return "", fmt.Errorf("%s: incomplete response %q", address, response)
	}
	return strings.TrimSpace(body), nil
}
