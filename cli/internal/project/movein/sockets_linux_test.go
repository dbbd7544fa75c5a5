package movein

import (
	"net"
	"os"
	"slices"
	"testing"

	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
)

func TestSocketsOfFindsOnlyTheListenersOfTheProcesses(t *testing.T) {
	listener, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	client, err := net.Dial("tcp4", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	finds := func(pid int, addr net.Addr) bool {
		t.Helper()
		sockets, err := socketsOf([]int{pid})
		if err != nil {
			t.Fatal(err)
		}
		return slices.ContainsFunc(sockets, func(s plan.HostSocket) bool { return s.Protocol == "tcp" && s.Addr.String() == addr.String() })
	}
	if !finds(os.Getpid(), listener.Addr()) {
		t.Error("the listener is missing")
	}
	if finds(os.Getpid(), client.LocalAddr()) {
		t.Error("a client's socket counts as a listener")
	}
	if finds(os.Getppid(), listener.Addr()) {
		t.Error("the listener counts for another process")
	}
}
