//go:build cgo

// Command resident starts containers, and processes in them, as "runc run --detach" and "runc exec"
// do. One process serves many containers, which saves the start of a runc for each. It uses runc's
// libcontainer as a library; package server is its client.
//
//	runc --root DIR serve
//
// It has runc's name and argument order so that an agent of any version recognises and kills one
// that its predecessor left behind. It must be built with the tag seccomp.
//
// # Protocol
//
// Descriptor 3 is a SOCK_SEQPACKET socket. Each message is one request: runc's arguments, separated
// by NUL, and four descriptors: standard input, output and error, and a socket for the replies.
// The first byte of a reply gives its type:
//
//	"+"                 the process has started
//	"-TEXT"             the request failed; TEXT is the error that runc would print
//	"=PID STATUS TIME"  the process has exited: its wait status, and Unix time in nanoseconds
//
// The process stays a zombie until the client sends a byte back, so that the client can store the
// exit status first. If either side dies before that, the shim reaps the process.
//
// # Isolation between requests
//
// libcontainer assumes one container per process, and changes process-wide state in three places:
// the default devices (see convert), RLIMIT_MEMLOCK (see newProcess) and a thread's mount namespace
// (see init). Check for new ones when upgrading runc.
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

// For each container libcontainer moves a thread into the container's mount namespace and lets it
// exit. The main thread cannot exit, and /proc/self refers to it, so it is reserved for main.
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

// A server holds what all requests share. It does not change.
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
	runtime.GOMAXPROCS(runtime.NumCPU()) // the environment's value is meant for "init"
	s := &server{root: root}
	if err := unix.Getrlimit(unix.RLIMIT_MEMLOCK, &s.memlock); err != nil {
		return os.NewSyscallError("getrlimit", err)
	}
	requests, err := socket(requestSocket)
	if err != nil {
		return err
	}
	text, rights := make([]byte, maxRequest), make([]byte, unix.CmsgSpace(requestFiles*4))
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
