//go:build cgo

// Command resident starts containers, and processes in them, as "runc run --detach" and "runc exec"
// do. One resident process serves many containers, which avoids starting runc for each container.
// The command uses runc's libcontainer as a library. Package server is its client.
//
//	runc --root DIR serve
//
// The process uses runc's name and argument order, so that an agent of any version recognizes and
// kills a resident process that the previous agent left behind. The command must be built with the
// seccomp build tag.
//
// # Protocol
//
// Descriptor 3 is a SOCK_SEQPACKET socket. Each message is one request, and consists of runc's
// arguments, separated by NUL, and four descriptors: standard input, output and error, and a socket
// for the replies. The first byte of a reply gives its type:
//
//	"+"                 the process has started
//	"-TEXT"             the request failed; TEXT is the error that runc would print
//	"=PID STATUS TIME"  the process has exited: its wait status, and Unix time in nanoseconds
//
// An exited process stays a zombie until the client sends a byte back, so that the client can store
// the exit status first. If either side dies before that, the shim reaps the process.
//
// # Isolation between requests
//
// libcontainer assumes one container per process, and changes process-wide state in three places:
// the default devices (see convert), RLIMIT_MEMLOCK (see newProcess) and a thread's mount namespace
// (see init). When upgrading runc, check whether it changes any other process-wide state.
package main

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strings"

	_ "github.com/opencontainers/cgroups/devices" // lets libcontainer apply device rules
	"github.com/opencontainers/runc/libcontainer"
	_ "github.com/opencontainers/runc/libcontainer/nsenter" // enters the namespaces in "init"
	"github.com/opencontainers/runc/libcontainer/seccomp"
	"github.com/sirupsen/logrus"
	"golang.org/x/sys/unix"
)

const (
	requestSocket = 3
	maxRequest    = 64 << 10
	requestFiles  = 4
)

// For each container, libcontainer moves a thread into the container's mount namespace and then
// lets the thread exit. The main thread cannot exit, and /proc/self refers to it, so the main
// thread is reserved for the main function.
func init() { runtime.LockOSThread() }

func main() {
	if len(os.Args) > 1 && os.Args[1] == "init" {
		libcontainer.Init() // becomes the container's process and does not return
	}
	if len(os.Args) != 4 || os.Args[1] != "--root" || os.Args[3] != "serve" {
		fmt.Fprintln(os.Stderr, "usage: resident --root DIR serve")
		os.Exit(2)
	}
	if err := serve(os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

var errNoSeccomp = errors.New("built without seccomp support")

// A server holds the state that all requests share. The state is not modified after startup.
type server struct {
	root    string      // runc's state directory
	memlock unix.Rlimit // RLIMIT_MEMLOCK at startup
}

// serve handles requests until the client closes the socket.
func serve(root string) error {
	if !seccomp.Enabled {
		return errNoSeccomp
	}
	logrus.SetOutput(io.Discard)         // errors go to the client
	runtime.GOMAXPROCS(runtime.NumCPU()) // GOMAXPROCS in the environment is meant for "init"
	s := &server{root: root}
	if err := unix.Getrlimit(unix.RLIMIT_MEMLOCK, &s.memlock); err != nil {
		return os.NewSyscallError("getrlimit", err)
	}
	requests, err := socket(requestSocket)
	if err != nil {
		return err
	}
	text := make([]byte, maxRequest)
	rights := make([]byte, unix.CmsgSpace(requestFiles*4))
	for {
		// ReadMsgUnix receives the descriptors with close-on-exec set.
		n, m, _, _, err := requests.ReadMsgUnix(text, rights)
		if n == 0 || errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		r, err := newRequest(strings.Split(string(text[:n]), "\x00"), rights[:m])
		if err != nil {
			return err
		}
		go s.handle(r)
	}
}

// socket returns a connection for fd, and closes fd.
func socket(fd int) (*net.UnixConn, error) {
	f := os.NewFile(uintptr(fd), "socket")
	defer f.Close()
	conn, err := net.FileConn(f)
	if err != nil {
		return nil, err
	}
	return conn.(*net.UnixConn), nil
}
