package api

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/network/routernet"
	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/protocol/apiservers"
)

// withServers adds the headers that let a client fail over. It wraps the handler that serves a call,
// because an agent that only forwards the call may be unable to verify its token.
func (s *Server) withServers(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.Cfg.Consensus.Leader() == "" {
			w.Header().Set(apiservers.HeaderNoLeader, "true")
		} else if r.Header.Get(apiservers.HeaderList) != "" && !backend.CallerFrom(r.Context()).Unverified {
			w.Header()[apiservers.HeaderNode] = s.nodeServers()
			w.Header()[apiservers.HeaderShared] = s.sharedServers()
		}
		next.ServeHTTP(w, r)
	})
}

// nodeServers returns the API addresses of the nodes. Those that a workstation has reached come
// first. In a large cluster, it lists the voters and some other nodes.
func (s *Server) nodeServers() []string {
	store := s.Cfg.Consensus.Store()
	var rows []*state.Row
	members, _, _ := s.Cfg.Consensus.Members() // only affects the order
	for _, m := range members {
		if row, ok := store.Get(state.Key{Kind: object.KindNode, Name: m.Name}); ok {
			rows = append(rows, row)
		}
	}
	for _, row := range store.List(object.KindNode, "", "") {
		if len(rows) >= apiservers.MaxNodes {
			break
		}
		if !slices.ContainsFunc(rows, func(r *state.Row) bool { return r.Key == row.Key }) {
			rows = append(rows, row)
		}
	}
	var reached, advertised []string
	for _, row := range rows {
		if node, err := object.Decode[corev1.Node](row); err == nil { // other readers report the error
			reached = append(reached, node.Annotations[apiservers.Annotation])
			advertised = append(advertised, node.Annotations[object.AnnotationAdvertise])
		}
	}
	return apiservers.Clean(append(reached, advertised...))
}

// sharedServers returns the API addresses that do not depend on one node.
func (s *Server) sharedServers() []string {
	store := s.Cfg.Consensus.Store()
	port := s.Cfg.Cluster.Advertise().Port()
	var out []string
	if addr, holder := routernet.Address(store); holder != "" {
		out = append(out, netip.AddrPortFrom(addr, port).String())
	}
	for _, name := range zones.APINames(store) {
		out = append(out, net.JoinHostPort(name, strconv.Itoa(int(port))))
	}
	return apiservers.Clean(out)
}
