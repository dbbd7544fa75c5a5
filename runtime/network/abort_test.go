//go:build kernel

package network

import (
	"errors"
	"net/netip"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestAbort(t *testing.T) {
	t.Parallel()
	for name, listen := range map[string][2]string{"IPv4": {"tcp4", "127.0.0.1:7"}, "dual stack": {"tcp", ":7"}} {
		t.Run(name, func(t *testing.T) {
			p, ln := listenInPod(t, listen[0], listen[1])
			dialAndSend(t, p, "")
			aborted := accept(t, ln)
			keptClient := dialAndSend(t, p, "")
			kept := accept(t, ln)

			at := netip.MustParseAddrPort
			err := p.Abort("a", []Connection{
				{Local: at("127.0.0.1:7"), Remote: at(aborted.RemoteAddr().String())},
				{Local: at("127.0.0.1:7"), Remote: at("127.0.0.1:9")}, // does not exist
			})
			if err != nil {
				t.Fatal(err)
			}

			_ = aborted.SetDeadline(time.Now().Add(10 * time.Second))
			if _, err := aborted.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNABORTED) {
				t.Errorf("reading from the aborted connection: %v, want ECONNABORTED", err)
			}

			// The other connection and the listener still work.
			respond(t, kept)
			readN(t, keptClient, 3)
			dialAndSend(t, p, "")
			accept(t, ln)
		})
	}
}
