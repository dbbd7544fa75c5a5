package inspection

// SetDial replaces the clients for other nodes.
func (s *Server) SetDial(dial func(string) Node) { s.dial = dial }
