package api

import "net/http"

// newDashboard returns the dashboard's pages.
func (s *Server) newDashboard() http.Handler { return http.HandlerFunc(s.root) }
