package api

import (
	"bytes"
	"io"
	"net/http"
	"time"

	"github.com/skein-dev/skein/agent/api/kube"
)

const (
	// largeWrite is the body size from which a write must wait for its turn.
	largeWrite = 256 << 10
	// largeWriteTurn is the longest turn. A write that waits for a webhook, for example, must not
	// hold up the others.
	largeWriteTurn = 3 * time.Second
	// maxReadAhead bounds the part of a body that is read before the turn starts.
	maxReadAhead = 4 << 20
)

// A writePacer serves large writes one at a time. Decoding a large CustomResourceDefinition takes
// about half a second of CPU time. Dozens at once would delay Raft's heartbeats and cause an election.
type writePacer chan struct{}

func newWritePacer() writePacer { return make(writePacer, 1) }

// serve calls next, after the earlier large writes if r is one. It reads the body first, because an
// unread body uses up the flow control window that all calls on an HTTP/2 connection share.
func (p writePacer) serve(w http.ResponseWriter, r *http.Request, next http.Handler) {
	if r.Body == nil || 0 <= r.ContentLength && r.ContentLength < largeWrite {
		next.ServeHTTP(w, r)
		return
	}
	head, _ := io.ReadAll(io.LimitReader(r.Body, maxReadAhead)) // next gets the error from its own read
	r.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(head), r.Body), r.Body}
	if len(head) >= largeWrite {
		select {
		case p <- struct{}{}:
		case <-r.Context().Done():
			return
		}
		expiry := time.AfterFunc(largeWriteTurn, func() { <-p })
		defer func() {
			if expiry.Stop() {
				<-p
			}
		}()
	}
	next.ServeHTTP(w, r)
}

// paced passes the writes that the leader serves through its pacer.
func (s *Server) paced(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := requestCall(r)
		tooLarge := c.kube != nil && r.ContentLength > kube.MaxBody // refused without being read
		if c.verb == write && !c.upload && !tooLarge && s.Cfg.Consensus.IsLeader() {
			s.pacer.serve(w, r, next)
		} else {
			next.ServeHTTP(w, r)
		}
	})
}
