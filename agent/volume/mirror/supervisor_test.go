package mirror

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/runtime/shim"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

func newIdleSupervisor(t *testing.T) *Supervisor {
	t.Helper()
	dir := t.TempDir()
	return New(Config{
		Name: "n1", Images: filepath.Join(dir, "images"), RunDir: filepath.Join(dir, "run"), ShimDir: filepath.Join(dir, "shim"),
		DiskPresent: func() error { return nil }, Now: time.Now, Logger: slog.New(slog.DiscardHandler),
	})
}

// runFor runs a loop for some virtual time.
func runFor(t *testing.T, d time.Duration, loop func(context.Context)) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	loop(ctx)
}

func TestPodsAreKilledOnlyIfProcessIsGone(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		network string // of a socket in place of the control socket
		closed  bool
		gone    bool
	}{
		"no socket":          {gone: true},
		"connection refused": {network: "unixgram", closed: true, gone: true},
		"another error":      {network: "unixgram"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newIdleSupervisor(t)
			if tt.network != "" {
				dir, err := os.MkdirTemp("", "") // short enough for a socket address
				if err != nil {
					t.Fatal(err)
				}
				defer os.RemoveAll(dir)
				socket, err := net.ListenPacket(tt.network, filepath.Join(dir, process.ControlSocket))
				if err != nil {
					t.Fatal(err)
				}
				defer socket.Close()
				s.cfg.RunDir = dir
				if tt.closed {
					socket.Close()
				}
			}
			leases := shim.Dir(s.cfg.ShimDir)
			if err := leases.WriteMirrorLease("pod", shim.Lease{Boot: shim.BootID(), Freeze: mirror.Forever, Kill: mirror.Forever, Groups: []string{"group"}}); err != nil {
				t.Fatal(err)
			}
			synctest.Test(t, func(t *testing.T) {
				s := New(s.cfg) // its channels must belong to the bubble
				runFor(t, time.Minute, s.keepProcess)
				if unmounts := s.copies != nil; unmounts != tt.gone {
					t.Errorf("the copies count as stopped: got %v, want %v", unmounts, tt.gone)
				}
			})
			if l, err := leases.ReadLease("pod"); err != nil || (l.Kill == 0) != tt.gone {
				t.Errorf("got lease %+v, %v; want it to have ended: %v", l, err, tt.gone)
			}
		})
	}
}
