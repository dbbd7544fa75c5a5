package clusterbackups

import "net/http"

// SetTransport lets a test use a bucket on a loopback address.
func (s *Server) SetTransport(t http.RoundTripper) { s.transport = t }
