package inspection

// SetActivityDial replaces the clients for other nodes.
func (s *Server) SetActivityDial(dial func(string) ActivityNode) { s.dialActivity = dial }
