// Package terminal serves the <skein-terminal> element, which shows the shell of a Pod in the
// dashboard. Package websession connects the element to the Exec procedure.
package terminal

import (
	"embed"
	"net/http"
)

//go:embed terminal.js terminal-screen.js terminal.css
var files embed.FS

// WithFiles serves the element's files and passes other requests to next.
func WithFiles(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/terminal.js", "/terminal-screen.js":
			w.Header().Set("Content-Type", "text/javascript; charset=utf-8")
		case "/terminal.css":
			w.Header().Set("Content-Type", "text/css; charset=utf-8")
		default:
			next.ServeHTTP(w, r)
			return
		}
		http.ServeFileFS(w, r, files, r.URL.Path)
	})
}
