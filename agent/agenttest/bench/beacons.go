package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"time"

	refs "github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"golang.org/x/sys/unix"
)

const (
	beaconImage  = "localhost/beacon:v1"
	beaconMount  = "/beacon" // the socket's directory in a container
	beaconSocket = "socket"
)

// beaconFiles holds the files that a cluster needs to run the program in ./beacon.
type beaconFiles struct {
	archive   string // the image, in the format of "docker save"
	imageID   string
	socketDir string // mounted at beaconMount
}

// buildImage builds the program in a subdirectory of this package in dir, and returns an image that
// runs it with args.
func buildImage(ctx context.Context, dir, name string, args ...string) (v1.Image, error) {
	program := filepath.Join(dir, name)
	if err := runQuiet(ctx, "env", "CGO_ENABLED=0", "go", "build", "-o", program, "./agent/agenttest/bench/"+name); err != nil {
		return nil, err
	}
	layer, err := programLayer(program, name)
	if err != nil {
		return nil, err
	}
	img, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{Entrypoint: append([]string{"/demo"}, args...)},
	})
	if err != nil {
		return nil, err
	}
	return mutate.AppendLayers(img, layer)
}

func buildBeacon(ctx context.Context, dir string) (*beaconFiles, error) {
	program := filepath.Join(dir, "beacon")
	img, err := buildImage(ctx, dir, "beacon", filepath.Join(beaconMount, beaconSocket))
	if err != nil {
		return nil, err
	}
	id, err := img.ConfigName()
	if err != nil {
		return nil, err
	}
	f := &beaconFiles{archive: program + ".tar", imageID: id.String(), socketDir: program + ".d"}
	if err := os.MkdirAll(f.socketDir, 0o755); err != nil {
		return nil, err
	}
	return f, tarball.WriteToFile(f.archive, refs.MustParseReference(beaconImage), img)
}

// A beaconWatch observes container processes without polling and without asking their orchestrator.
// A process counts as running while its connection is open.
type beaconWatch struct {
	listener *net.UnixListener
	events   chan beaconEvent
	stopped  chan struct{}
	running  map[string]int // by node; updated only by await
}

type beaconEvent struct {
	at    time.Time
	node  string
	delta int // 1 for a start, -1 for an exit
	err   error
}

// watchBeacons listens on the socket. The caller must call stop.
func watchBeacons(f *beaconFiles) (*beaconWatch, error) {
	path := filepath.Join(f.socketDir, beaconSocket)
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o666); err != nil { // for containers in user namespaces
		return nil, errors.Join(err, listener.Close())
	}
	w := &beaconWatch{listener: listener, events: make(chan beaconEvent), stopped: make(chan struct{}), running: map[string]int{}}
	go func() {
		for {
			conn, err := listener.AcceptUnix()
			if err != nil {
				w.send(beaconEvent{err: err})
				return
			}
			go w.follow(conn, time.Now())
		}
	}()
	return w, nil
}

func (w *beaconWatch) stop() {
	close(w.stopped)
	w.listener.Close()
}

func (w *beaconWatch) follow(conn *net.UnixConn, accepted time.Time) {
	defer func() { _ = conn.Close() }()
	node, err := peerNode(conn)
	w.send(beaconEvent{at: accepted, node: node, delta: 1, err: err})
	_, err = io.Copy(io.Discard, conn)
	w.send(beaconEvent{at: time.Now(), node: node, delta: -1, err: err})
}

func (w *beaconWatch) send(e beaconEvent) {
	select {
	case w.events <- e:
	case <-w.stopped:
	}
}

// await waits until exactly want processes run on the given nodes. It returns the time of the last
// start or exit on those nodes.
func (w *beaconWatch) await(ctx context.Context, want int, nodes []string) (last time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	for w.count(nodes) != want {
		select {
		case <-ctx.Done():
			return last, fmt.Errorf("wait for %d processes, have %v: %w", want, w.running, ctx.Err())
		case e := <-w.events:
			if e.err != nil {
				return last, fmt.Errorf("observe processes: %w", e.err)
			}
			w.running[e.node] += e.delta
			if slices.Contains(nodes, e.node) && e.at.After(last) {
				last = e.at
			}
		}
	}
	return last, nil
}

func (w *beaconWatch) count(nodes []string) (n int) {
	for _, node := range nodes {
		n += w.running[node]
	}
	return n
}

var nodeCgroupPattern = regexp.MustCompile(`(?:` + labName + `|` + dockerLab + `)/(n\d+)/`)

// peerNode returns the node of the connected process, which is part of its cgroup's path.
func peerNode(conn *net.UnixConn) (string, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return "", err
	}
	var peer *unix.Ucred
	var peerErr error
	err = raw.Control(func(fd uintptr) { peer, peerErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if err := errors.Join(err, peerErr); err != nil {
		return "", err
	}
	cgroups, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", peer.Pid))
	if err != nil {
		return "", err
	}
	match := nodeCgroupPattern.FindSubmatch(cgroups)
	if match == nil {
		return "", fmt.Errorf("process %d is not in a node's cgroup", peer.Pid)
	}
	return string(match[1]), nil
}
