// Package testregistry gives tests a strict image registry, and publishes images as real builders do.
package testregistry

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"

	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// New returns a registry that stores its images in memory. Like Debian's docker-registry, it serves
// an OCI manifest or index only if the Accept header names that type. A wildcard does not count.
func New() http.Handler {
	backend := registry.New(registry.Logger(slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isAcceptable(backend, r) {
			http.Error(w, `{"errors": [{"code": "MANIFEST_UNKNOWN", "message": "the Accept header lacks its type"}]}`, http.StatusNotFound)
			return
		}
		backend.ServeHTTP(w, r)
	})
}

func isAcceptable(backend http.Handler, r *http.Request) bool {
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	if !reads || path.Base(path.Dir(r.URL.Path)) != "manifests" {
		return true
	}

	stored := httptest.NewRecorder()
	backend.ServeHTTP(stored, r)
	mediaType := stored.Header().Get("Content-Type")
	isOCI := strings.Contains(mediaType, types.OCIVendorPrefix)
	return !isOCI || strings.Contains(strings.Join(r.Header.Values("Accept"), ","), mediaType)
}
