package client

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A machine that loses its power says nothing any more: no answer, no FIN.
func TestASilentServerIsGivenUpWithinSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		target := &skeinv1.ClientContext{Server: "unix:///nowhere"}
		base, transport, err := newTransport(target)
		if err != nil {
			t.Fatal(err)
		}
		transport.DialContext = func(context.Context, string, string) (net.Conn, error) {
			ours, theirs := net.Pipe()
			go func() { _, _ = io.Copy(io.Discard, theirs) }() // takes it all, answers nothing
			return ours, nil
		}
		defer transport.CloseIdleConnections()
		begin := time.Now()
		stream, err := skeinv1connect.NewClusterServiceClient(overTransport(base, transport, target)).Watch(t.Context(), &skeinv1.GetRequest{Kind: "pods"})
		if err == nil {
			_, err = stream.Receive()
		}
		if took := time.Since(begin); took > 15*time.Second {
			t.Errorf("it took %v", took)
		}
		if err == nil || !IsTransient(err) || !strings.Contains(clierr.From(err).Message, "cannot reach unix:///nowhere") {
			t.Errorf("error %v, want one that is worth another try", err)
		}
	})
}

// The frames are those of RFC 9113: a header of nine bytes, and what it announces.
func TestAServerThatBreaksOffIsToldFromOneThatIsNotThere(t *testing.T) {
	const headers = 1
	for name, frame := range map[string][]byte{
		"the call":       {0, 0, 4, 3, 0, 0, 0, 0, 1, 0, 0, 0, 2},             // RST_STREAM with INTERNAL_ERROR
		"the connection": {0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0}, // GOAWAY
	} {
		t.Run(name, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			served := make(chan error, 1)
			go func() {
				served <- func() error {
					conn, err := l.Accept()
					if err != nil {
						return err
					}
					defer conn.Close()
					if _, err := conn.Write([]byte{0, 0, 0, 4, 0, 0, 0, 0, 0}); err != nil { // SETTINGS
						return err
					}
					if _, err := io.CopyN(io.Discard, conn, int64(len("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"))); err != nil {
						return err
					}
					for head := make([]byte, 9); head[3] != headers; {
						if _, err := io.ReadFull(conn, head); err != nil {
							return err
						}
						if _, err := io.CopyN(io.Discard, conn, int64(head[0])<<16|int64(head[1])<<8|int64(head[2])); err != nil {
							return err
						}
					}
					_, err = conn.Write(frame)
					return err
				}()
			}()
			plain := &http.Transport{Protocols: new(http.Protocols)}
			plain.Protocols.SetUnencryptedHTTP2(true)
			defer plain.CloseIdleConnections()
			res, err := (&http.Client{Transport: plain}).Get("http://" + l.Addr().String())
			if err == nil {
				res.Body.Close()
			}
			if !isReset(err) {
				t.Errorf("not told apart: %v", err)
			}
			if err := <-served; err != nil {
				t.Error(err)
			}
		})
	}
	if isReset(syscall.ECONNREFUSED) {
		t.Error("a refused connection is taken for a call that was broken off")
	}
}
