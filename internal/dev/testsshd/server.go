package testsshd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// A Server is an OpenSSH server with SFTP on a loopback port. Each connection gets its own sshd, so a change
// of keys applies to the next one. The caller must be root.
type Server struct {
	Address string
	// Connections counts the connections so far.
	Connections atomic.Int64

	t       T
	dir     string
	program string
	delay   time.Duration
	cutIn   atomic.Int64 // the bytes until a connection is cut, if positive
}

// Start starts a server that allows no key. Its network has the given round-trip time.
func Start(t T, roundTrip time.Duration) *Server {
	t.Helper()
	s := &Server{t: t, dir: t.TempDir(), program: Program(t), delay: roundTrip / 2}
	s.write("config", fmt.Sprintf("HostKey %[1]s/host\nAuthorizedKeysFile %[1]s/authorized\nStrictModes no\nUsePAM no\nPermitUserRC no\n"+
		"PasswordAuthentication no\nKbdInteractiveAuthentication no\nLogLevel QUIET\nSubsystem sftp internal-sftp\n", s.dir))
	s.ReplaceHostKey()

	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s.Address = listener.Addr().String()

	ctx := t.Context()
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			s.Connections.Add(1)
			wg.Go(func() { s.serve(ctx, conn) })
		}
	})
	t.Cleanup(func() {
		listener.Close()
		wg.Wait()
	})
	return s
}

func (s *Server) write(name, text string) {
	s.t.Helper()
	if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

func (s *Server) shell(script string) string {
	s.t.Helper()
	cmd := exec.CommandContext(s.t.Context(), "sh", "-ec", script)
	cmd.Dir = s.dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// Authorize replaces the content of root's authorized_keys.
func (s *Server) Authorize(line string) { s.write("authorized", line+"\n") }

// ReplaceHostKey gives the server a new key.
func (s *Server) ReplaceHostKey() { s.shell("rm -f host; ssh-keygen -q -t ed25519 -N '' -f host") }

// HostKey returns the server's public key, in the format of known_hosts.
func (s *Server) HostKey() string { return s.shell("cat host.pub") }

// Fingerprint returns the fingerprint of the server's key.
func (s *Server) Fingerprint() string { return strings.Fields(s.shell("ssh-keygen -lf host.pub"))[1] }

// CutAfter ends the connection that carries the nth byte from now on.
func (s *Server) CutAfter(n int64) { s.cutIn.Store(n) }

func (s *Server) serve(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	// The server exits at the end of its input.
	const script = `mount -t tmpfs tmpfs /run; mkdir /run/sshd; exec "$0" -i -e -f "$1"`
	cmd := exec.CommandContext(context.WithoutCancel(ctx), "unshare", "--net", "--mount", "sh", "-ec", script, s.program, filepath.Join(s.dir, "config"))
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		s.t.Error(err)
		return
	}

	var wg sync.WaitGroup
	wg.Go(func() {
		s.relay(in, conn)
		in.Close()
		conn.Close()
	})
	s.relay(conn, out)
	conn.Close()
	out.Close()
	wg.Wait()
	_ = cmd.Wait() // a cut connection is an error for sshd
}

// relay copies data with the server's delay, until src ends or the connection is to be cut.
func (s *Server) relay(dst io.Writer, src io.Reader) {
	type packet struct {
		data []byte
		due  time.Time
	}
	packets := make(chan packet, 4096)
	go func() {
		defer close(packets)
		buf := make([]byte, 128<<10)
		for {
			n, err := src.Read(buf)
			left := s.cutIn.Add(-int64(n))
			isCut := left <= 0 && left+int64(n) > 0
			if err != nil || isCut {
				return
			}
			packets <- packet{slices.Clone(buf[:n]), time.Now().Add(s.delay)}
		}
	}()

	for p := range packets {
		time.Sleep(time.Until(p.due))
		_, _ = dst.Write(p.data) // the other direction notices a closed connection
	}
}
