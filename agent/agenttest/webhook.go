package agenttest

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"

	"github.com/skein-dev/skein/internal/delivery"
)

// A webhook receives the notifications of all machines.
type webhook struct {
	mu       sync.Mutex
	messages []delivery.Message
}

// dialer returns a function that connects to the webhook as long as alive returns nil.
func (w *webhook) dialer(alive func() error) delivery.DialFunc {
	return func(context.Context, string, string) (net.Conn, error) {
		if err := alive(); err != nil {
			return nil, err
		}
		client, server := net.Pipe()
		go w.serve(server)
		return client, nil
	}
}

func (w *webhook) serve(conn net.Conn) {
	defer conn.Close()
	var m delivery.Message
	req, err := http.ReadRequest(bufio.NewReader(conn))
	if err != nil || json.NewDecoder(req.Body).Decode(&m) != nil {
		return
	}
	w.mu.Lock()
	w.messages = append(w.messages, m)
	w.mu.Unlock()
	_, _ = io.WriteString(conn, "HTTP/1.1 204 No Content\r\n\r\n") // the agent may have been killed
}

func (w *webhook) received() []delivery.Message {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.messages)
}
