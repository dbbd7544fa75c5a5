package router

import (
	"context"
	"net"
	"strings"

	"github.com/skein-dev/skein/internal/route"
)

type scopeKey struct{}

// withScope is the http.Server's ConnContext. It records the scope of the connection's listener.
func withScope(ctx context.Context, conn net.Conn) context.Context {
	if c, ok := clientConnOf(conn); ok && c.scope != "" {
		return context.WithValue(ctx, scopeKey{}, c.scope)
	}
	return ctx
}

func scopeOf(ctx context.Context) string {
	scope, _ := ctx.Value(scopeKey{}).(string)
	return scope
}

// lookup returns the host that serves a name in a scope, or nil. deep is as in route.Hosts. The
// caller holds mu.
func (s *Server) lookup(scope, name string) (h *host, deep bool) {
	if strings.Contains(name, "/") { // a TLS server name could otherwise select another scope
		name = route.AnyHost
	}
	for candidate, deep := range route.Hosts(name) {
		if h := s.hosts[route.HostKey(scope, candidate)]; h != nil && (!deep || h.config.AnyDepth) {
			return h, deep
		}
	}
	return nil, false
}
