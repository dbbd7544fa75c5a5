package api

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// oneConn is a listener that accepts a single connection.
type oneConn struct {
	conns chan net.Conn
	close func()
}

func (l oneConn) Accept() (net.Conn, error) {
	conn, ok := <-l.conns
	if !ok {
		return nil, net.ErrClosed
	}
	return conn, nil
}
func (l oneConn) Close() error   { l.close(); return nil }
func (l oneConn) Addr() net.Addr { return &net.TCPAddr{} }

// dialHandler serves h and returns the client end of a connection to it.
func dialHandler(t *testing.T, h http.Handler) net.Conn {
	t.Helper()
	clientConn, serverConn := net.Pipe()
	conns := make(chan net.Conn, 1)
	l := oneConn{conns, sync.OnceFunc(func() { close(conns) })}
	conns <- serverConn
	server := &http.Server{Handler: h, ReadHeaderTimeout: time.Second}
	done := make(chan struct{})
	go func() { defer close(done); _ = server.Serve(l) }()
	t.Cleanup(func() {
		_ = clientConn.Close()
		_ = server.Close()
		<-done
	})
	return clientConn
}

func TestSlowBodyTimesOut(t *testing.T) {
	t.Parallel()
	for name, pause := range map[string]time.Duration{"slow body": time.Second, "stalled body": time.Hour} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				read := make(chan error, 1)
				conn := dialHandler(t, withBodyTimeout(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
					_, err := io.ReadAll(r.Body)
					read <- err
				})))
				start := time.Now()
				if _, err := fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: n1\r\nContent-Length: 1000\r\n\r\n", skeinv1connect.ClusterServiceApplyProcedure); err != nil {
					t.Fatal(err)
				}
				stopped := make(chan struct{})
				go func() {
					defer close(stopped)
					for {
						time.Sleep(pause)
						if _, err := conn.Write([]byte("a")); err != nil {
							return
						}
					}
				}()
				if err := <-read; err == nil {
					t.Error("reading the body succeeded, want an error")
				}
				if took := time.Since(start); took < bodyTimeout-time.Second || took > bodyTimeout+time.Second {
					t.Errorf("timed out after %v, want %v", took, bodyTimeout)
				}
				_ = conn.Close()
				<-stopped
			})
		})
	}
}

func TestCallOutlivesBodyTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		conn := dialHandler(t, withBodyTimeout(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, err := io.ReadAll(r.Body)
			if err != nil {
				t.Error(err)
			}
			select {
			case <-time.After(10 * bodyTimeout):
				_, _ = w.Write(body)
			case <-r.Context().Done():
				t.Error("the call was canceled")
			}
		})))
		for _, path := range []string{skeinv1connect.ClusterServiceWatchProcedure, "/", skeinv1connect.ClusterServiceWatchProcedure} { // on one connection
			go func() {
				_, _ = fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: n1\r\nContent-Length: 5\r\n\r\nhello", path)
			}()
			res, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Fatal(err)
			}
			if body, err := io.ReadAll(res.Body); err != nil || string(body) != "hello" {
				t.Errorf("got response %q, %v; want hello", body, err)
			}
			_ = res.Body.Close()
		}
	})
}

func TestUploadHasNoBodyTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		read := make(chan error, 1)
		bounded := withBodyTimeout(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			_, err := io.ReadAll(r.Body)
			read <- err
		}))
		conn := dialHandler(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			bounded.ServeHTTP(w, r.WithContext(withCall(r.Context(), connectCall(r))))
		}))
		if _, err := fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: n1\r\nContent-Length: 1\r\n\r\n", skeinv1connect.ClusterServiceExecProcedure); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		go func() { _, _ = conn.Write([]byte("a")) }()
		if err := <-read; err != nil {
			t.Error(err)
		}
	})
}
