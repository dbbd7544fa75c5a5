package router

import (
	"strings"

	"github.com/skein-dev/skein/internal/network/route"
)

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
