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

	"github.com/skein-dev/skein/agent/internal/delivery"
)

// A webhook receives the notifications of all machines.
type webhook struct {
	mu       sync.Mutex
	messages []notification
}

// A notification is a message that the webhook has received.
type notification struct {
	delivery.Message
	// term is the sender's LeaderChanged channel. It differs after a restart or a change of leader.
	term <-chan struct{}
}

// dialer returns a function that connects to the webhook as long as the agent is alive.
func (w *webhook) dialer(proc *process) delivery.DialFunc {
	return func(context.Context, string, string) (net.Conn, error) {
		if err := proc.enter(); err != nil {
			return nil, err
		}
		client, server := net.Pipe()
		go w.serve(server, proc.current().Consensus().LeaderChanged())
		return client, nil
	}
}

func (w *webhook) serve(conn net.Conn, term <-chan struct{}) {
	defer conn.Close()
	var m delivery.Message
	req, err := http.ReadRequest(bufio.NewReader(conn))
	if err != nil || json.NewDecoder(req.Body).Decode(&m) != nil {
		return
	}
	w.mu.Lock()
	w.messages = append(w.messages, notification{m, term})
	w.mu.Unlock()
	_, _ = io.WriteString(conn, "HTTP/1.1 204 No Content\r\n\r\n") // the agent may have been killed
}

func (w *webhook) received() []notification {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.messages)
}
