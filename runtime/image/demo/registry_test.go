package main

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/fstest"
)

func TestRegistryServesTagsAndBlobs(t *testing.T) {
	const sum = "44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a" // of "{}"
	file := &fstest.MapFile{Data: []byte("{}")}
	registry := registryHandler(fstest.MapFS{"tags/latest": file, "blobs/sha256/" + sum: file, "index.json": file})

	for _, tt := range []struct {
		path   string
		status int
		digest string
	}{
		{"/v2/", http.StatusOK, ""},
		{"/v2/shop/manifests/latest", http.StatusOK, "sha256:" + sum},
		{"/v2/shop/manifests/sha256:" + sum, http.StatusOK, "sha256:" + sum},
		{"/v2/shop/blobs/sha256:" + sum, http.StatusOK, "sha256:" + sum},
		{"/v2/shop/manifests/other", http.StatusNotFound, ""},
		{"/v2/shop/manifests/..%2Findex.json", http.StatusNotFound, ""},
	} {
		w := httptest.NewRecorder()
		registry.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, tt.path, nil))

		digest := w.Header().Get("Docker-Content-Digest")
		if w.Code != tt.status || digest != tt.digest {
			t.Errorf("%s: got status %d and digest %q, want %d and %q", tt.path, w.Code, digest, tt.status, tt.digest)
		}
		if tt.digest != "" && w.Body.String() != "{}" {
			t.Errorf("%s: got the body %q, want {}", tt.path, w.Body)
		}
	}
}
