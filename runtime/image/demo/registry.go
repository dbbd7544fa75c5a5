package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"
)

// serveRegistry runs a read-only image registry until the process is terminated.
func serveRegistry(args []string) error {
	if len(args) != 2 {
		return errors.New("registry requires an address and a directory")
	}
	web := &http.Server{Addr: args[0], Handler: registryHandler(os.DirFS(args[1])), ReadHeaderTimeout: 10 * time.Second}
	return web.ListenAndServe()
}

// registryHandler serves the blobs of an OCI layout under any repository name of one component. The
// manifest of a tag is the file tags/TAG.
func registryHandler(layout fs.FS) http.Handler {
	serveFile := func(contentType string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			reference := r.PathValue("reference")
			name := "tags/" + reference
			if sum, ok := strings.CutPrefix(reference, "sha256:"); ok {
				name = "blobs/sha256/" + sum
			}
			data, err := fs.ReadFile(layout, name)
			if err != nil {
				http.Error(w, err.Error(), http.StatusNotFound)
				return
			}

			w.Header().Set("Content-Type", contentType)
			w.Header().Set("Content-Length", strconv.Itoa(len(data)))
			w.Header().Set("Docker-Content-Digest", fmt.Sprintf("sha256:%x", sha256.Sum256(data)))
			_, _ = w.Write(data) //nolint:gosec // G705: a local file, and not served as HTML
		}
	}

	mux := http.NewServeMux()
	mux.HandleFunc("GET /v2/{$}", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("GET /v2/{repository}/manifests/{reference}", serveFile("application/vnd.oci.image.manifest.v1+json"))
	mux.HandleFunc("GET /v2/{repository}/blobs/{reference}", serveFile("application/octet-stream"))
	return mux
}
