package identity

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"
)

// Requests between nodes use HTTP/2 with prior knowledge inside TLS. net/http only uses HTTP/2 over
// TLS if ALPN selects "h2", and that name is reserved for API clients.

// NodeClient returns a client for http://<node>/… URLs that connects with dial, normally once per
// node. Pings detect dead connections.
func NodeClient(dial func(ctx context.Context, node string) (net.Conn, error)) *http.Client {
	return &http.Client{Transport: &sharedDialTransport{Transport: &http.Transport{
		Protocols:          onlyHTTP2(),
		DisableCompression: true,
		IdleConnTimeout:    90 * time.Second,
		HTTP2: &http.HTTP2Config{
			SendPingTimeout: 3 * time.Second, // since the last frame was read
			PingTimeout:     3 * time.Second,
		},
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			node, _, err := net.SplitHostPort(addr)
			if err != nil {
				return nil, fmt.Errorf("dial node %q: %w", addr, err)
			}
			return dial(ctx, node)
		},
	}}}
}

// NodeServer returns a server for the Mux's ProtoNode listener. Handlers can identify the calling
// node with PeerName. Streams have no time limit.
func NodeServer(h http.Handler, logger *slog.Logger) *http.Server {
	return &http.Server{
		Handler:           h,
		Protocols:         onlyHTTP2(),
		ConnContext:       ConnContext,
		ReadHeaderTimeout: handshakeTimeout,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    16 << 10,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: 1000,
			// Ping idle clients, so that the requests of a partitioned client get canceled. A live
			// client sends its own ping before this timeout.
			SendPingTimeout: 10 * time.Second,
			PingTimeout:     5 * time.Second,
		},
		ErrorLog: slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
	}
}

// maxJoinBytes limits the size of a join request.
const maxJoinBytes = 16 << 10

// JoinServer returns a server for the Mux's ProtoJoin listener. It accepts one small request per
// connection. Handlers can get the caller's key with PeerKey.
func JoinServer(h http.Handler, logger *slog.Logger) *http.Server {
	s := &http.Server{
		Handler:           http.MaxBytesHandler(h, maxJoinBytes),
		Protocols:         new(http.Protocols),
		ConnContext:       ConnContext,
		ReadHeaderTimeout: handshakeTimeout,
		ReadTimeout:       handshakeTimeout,
		WriteTimeout:      joinTimeout,
		MaxHeaderBytes:    8 << 10,
		ErrorLog:          slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
	}
	s.Protocols.SetHTTP1(true)
	s.SetKeepAlivesEnabled(false)
	return s
}

func onlyHTTP2() *http.Protocols {
	p := new(http.Protocols)
	p.SetUnencryptedHTTP2(true)
	return p
}
