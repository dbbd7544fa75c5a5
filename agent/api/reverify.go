package api

import (
	"context"
	"net/http"

	"github.com/skein-dev/skein/agent/api/backend"
)

// A follower may not have applied the newest tokens, so it leaves their verification to the leader.
// If the follower itself is elected while the call waits, it must verify the token after all.

type entryKey struct{}

// withEntry records the handler that authenticated a call.
func withEntry(ctx context.Context, entry http.Handler) context.Context {
	return context.WithValue(ctx, entryKey{}, entry)
}

// verifierFor returns the handler that authenticated a call if the caller is unverified and this
// agent can now decide. Otherwise it returns nil.
func (s *Server) verifierFor(r *http.Request) http.Handler {
	if !backend.CallerFrom(r.Context()).Unverified || !s.Cfg.Consensus.IsLeader() || !s.IsVoter() {
		return nil
	}
	entry, _ := r.Context().Value(entryKey{}).(http.Handler)
	return entry
}

// reverified serves a call again from its start if verifierFor returns a handler for it, and
// otherwise passes it to next.
func (s *Server) reverified(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if verifier := s.verifierFor(r); verifier != nil {
			verifier.ServeHTTP(w, r)
			return
		}
		next.ServeHTTP(w, r)
	})
}
