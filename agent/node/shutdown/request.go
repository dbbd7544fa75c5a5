package shutdown

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"
)

// Path is the endpoint on the agent's local socket that accepts a Request.
const Path = "/shutdown"

// A Request asks a node to stop all of its Pods.
type Request struct {
	// Timeout limits the whole shutdown. Grace periods are shortened to fit.
	Timeout time.Duration `json:"timeout"`
	// Dependents is part of the request because a node's local state contains no workloads.
	Dependents Dependents `json:"dependents,omitempty"`
	// ClosePorts is set if the host is about to go down. The node then also stops forwarding its
	// published ports to the Pods of other nodes.
	ClosePorts bool `json:"closePorts,omitempty"`
}

// A StopFunc carries out a Request, and calls progress with each line for the user.
type StopFunc func(ctx context.Context, req Request, progress func(line string))

// Handler returns the handler for Path. The response is a stream of lines of text, which ends when
// the Pods have stopped.
func Handler(stop StopFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var req Request
		if r.Method != http.MethodPost || json.NewDecoder(r.Body).Decode(&req) != nil || req.Timeout <= 0 {
			http.Error(w, "the request must be a POST with a positive timeout", http.StatusBadRequest)
			return
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		stop(r.Context(), req, func(line string) {
			fmt.Fprintln(w, line)
			_ = http.NewResponseController(w).Flush() // the client may have disconnected
		})
	})
}
