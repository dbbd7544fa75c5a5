package kube

import (
	"io"
	"net/http"
	"runtime"
	"strings"

	"k8s.io/apimachinery/pkg/version"
)

// minorVersion is the Kubernetes release whose types and handlers are linked.
const minorVersion = "37"

// ServePublic serves the version and the health checks, which need no token, as in Kubernetes. It
// returns false for other paths. The responses reveal nothing about the cluster but whether it has
// a leader.
func (s *Server) ServePublic(w http.ResponseWriter, r *http.Request) bool {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return false
	}
	switch path := strings.TrimSuffix(r.URL.Path, "/"); path {
	case "/version":
		writeJSON(w, http.StatusOK, version.Info{
			Major: "1", Minor: minorVersion, GitVersion: "v1." + minorVersion + ".0+skein",
			GoVersion: runtime.Version(), Compiler: runtime.Compiler, Platform: runtime.GOOS + "/" + runtime.GOARCH,
		})
	case "/healthz", "/livez", "/readyz":
		if path != "/livez" && s.cfg.Backend.Cfg.Consensus.Leader() == "" {
			http.Error(w, "no leader", http.StatusServiceUnavailable)
			break
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		_, _ = io.WriteString(w, "ok") // the client may have disconnected
	default:
		return false
	}
	return true
}
