// Package place lets tests and benchmarks that run outside a lab use the network namespaces of the
// lab's nodes and Pods.
package place

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"runtime"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// A Place is a network namespace, identified by its path.
type Place struct{ Path string }

// Node returns the network namespace of a lab node. The name "switch" selects the namespace that
// connects the nodes.
func Node(lab, node string) Place { return Place{"/run/netns/skein-" + lab + "-" + node} }

// Pod returns the network namespace of a Pod.
func Pod(lab, node, uid string) Place {
	return Place{filepath.Join("/run/skein/lab", lab, node, "data", "run", "ns", uid, "net")}
}

// Do calls f on a thread in the namespace. The thread exits when f returns.
func (p Place) Do(f func() error) error {
	done := make(chan error, 1)
	var enter func()
	enter = func() {
		runtime.LockOSThread() // left locked, so the thread exits with the goroutine
		if unix.Gettid() == unix.Getpid() {
			// Avoid the main thread, because it cannot exit. If it stayed in the namespace, the lab
			// would treat this process as part of the lab.
			defer runtime.UnlockOSThread()
			finished := make(chan struct{})
			go func() { defer close(finished); enter() }()
			<-finished
			return
		}
		ns, err := netns.GetFromPath(p.Path)
		if err == nil {
			err = netns.Set(ns)
			_ = ns.Close()
		}
		if err != nil {
			done <- fmt.Errorf("enter %s: %w", p.Path, err)
			return
		}
		done <- f()
	}
	go enter()
	return <-done
}

// Dial connects from the namespace. addr must be an IP literal, because name resolution may use
// other threads.
func (p Place) Dial(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	err = p.Do(func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

// Listen listens on a TCP address in the namespace.
func (p Place) Listen(addr string) (l net.Listener, err error) {
	err = p.Do(func() (err error) {
		l, err = net.Listen("tcp4", addr)
		return err
	})
	return l, err
}

// Client returns an HTTP client that connects from the namespace and times out after 5 s.
func (p Place) Client(keepAlive bool) *http.Client {
	return &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DialContext: p.Dial, DisableKeepAlives: !keepAlive, MaxIdleConnsPerHost: 64}}
}

// Resolver returns a resolver that queries the cluster's DNS server from the namespace.
func (p Place) Resolver() *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return p.Dial(ctx, network, "169.254.53.53:53")
	}}
}
