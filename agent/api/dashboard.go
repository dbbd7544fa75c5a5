package api

import (
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectinprocess"

	"github.com/skein-dev/skein/agent/api/dashboard"
)

// newDashboard returns the dashboard's pages. Their RPCs pass through the same interceptors as
// those of a client.
func (s *Server) newDashboard() http.Handler {
	server := connect.NewServer(s.translated, authorized(s.Server))
	s.registerClientServices(server)
	return dashboard.New(dashboard.Config{
		Backend: s.Server, RPC: connect.NewClient(connectinprocess.New(server)), Risks: s.Neglect.Risks, UndoTarget: s.UndoTarget,
		Backups: s.backupLister, Directories: s.Directories,
	})
}
