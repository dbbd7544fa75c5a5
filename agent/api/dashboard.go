package api

import (
	"net/http"

	"connectrpc.com/connect/v2"
)

// newDashboard returns the dashboard's pages. client returns a client with a request's credential.
func (s *Server) newDashboard(func(*http.Request) *connect.Client) http.Handler {
	return http.HandlerFunc(s.root)
}
