package websession

import (
	"context"
	"io"
	"net/http"
	"time"

	"github.com/gorilla/websocket"

	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	maxShellMessage = 64 << 10
	// shellWriteTimeout ends a shell whose browser has stopped reading.
	shellWriteTimeout = time.Minute
)

// serveShell connects a WebSocket to one call of the Exec procedure, because browsers cannot stream
// a request body. The messages are the bytes of the Connect streaming protocol with JSON. The API
// authorizes and audits the call, and ends it with the token.
//
// If the call fails before it starts, the close code is 4000 plus the HTTP status.
func serveShell(w http.ResponseWriter, r *http.Request, transport http.RoundTripper) {
	conn, err := new(websocket.Upgrader).Upgrade(w, r, nil) // refuses other origins
	if err != nil {
		return // Upgrade has responded
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	input, send := io.Pipe()
	context.AfterFunc(ctx, func() {
		_ = conn.Close()                          // the browser may have closed it
		_ = send.CloseWithError(context.Canceled) // always returns nil
	})
	conn.SetReadLimit(maxShellMessage)
	go func() {
		defer cancel()
		for {
			_, data, err := conn.ReadMessage()
			if err != nil {
				return
			}
			_, _ = send.Write(data) // fails once the call has ended; its output is still to be sent
		}
	}()
	code := callExec(ctx, transport, input, conn)
	_ = input.Close() // always returns nil
	if conn.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(code, ""), time.Now().Add(time.Second)) == nil {
		select { // closing first could discard output that the browser has not read
		case <-ctx.Done():
		case <-time.After(5 * time.Second):
		}
	}
}

// callExec copies the response of the call to conn, and returns the close code.
func callExec(ctx context.Context, transport http.RoundTripper, input io.Reader, conn *websocket.Conn) int {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, skeinv1connect.ClusterServiceExecProcedure, input)
	if err != nil {
		return websocket.CloseInternalServerErr
	}
	req.Header.Set("Content-Type", "application/connect+json")
	req.Header.Set("Accept-Encoding", "identity")
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return 4000 + http.StatusBadGateway
	}
	defer func() { _ = resp.Body.Close() }() // the call has ended
	if resp.StatusCode != http.StatusOK {
		return 4000 + resp.StatusCode
	}
	buf := make([]byte, 32<<10)
	for {
		n, err := resp.Body.Read(buf)
		if n > 0 && (conn.SetWriteDeadline(time.Now().Add(shellWriteTimeout)) != nil || conn.WriteMessage(websocket.BinaryMessage, buf[:n]) != nil) {
			return websocket.CloseGoingAway
		}
		if err != nil {
			return websocket.CloseNormalClosure // the browser detects a missing end of stream
		}
	}
}
