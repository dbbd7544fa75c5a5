// Package openapi serves the OpenAPI documents of the Kubernetes API. Clients use them to validate
// manifests, to compute patches and to explain fields.
package openapi

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object/ownership/schemas"
)

const (
	typeJSON = "application/json"
	// Older clients spell this type with "v2@v1.0", so only the prefix is compared.
	typeProtobuf       = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf"
	typeProtobufPrefix = "application/com.github.proto-openapi.spec.v2"
)

// Handler serves /openapi/v2, /openapi/v3 and /openapi/v3/... for the resources that discovery
// lists. It builds documents on first use and keeps them compressed, until resources returns other
// pointers for them. The caller authorizes requests.
func Handler(resources func() []*resource.Resource) http.Handler {
	return &handler{resources: resources, v2: map[string]*v2Cache{typeJSON: {contentType: typeJSON}, typeProtobuf: {contentType: typeProtobuf}}}
}

type handler struct {
	resources func() []*resource.Resource
	v2        map[string]*v2Cache // by content type; each has its own lock

	mu     sync.Mutex           // also ensures that only one v3 document is built at a time
	listed []*resource.Resource // the resources that the v3 documents describe
	v3     map[string]*version  // by URL path
	index  *document
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "method not allowed", http.StatusMethodNotAllowed)
		return
	}
	path := strings.TrimSuffix(r.URL.Path, "/")
	contentType := negotiate(r.Header.Get("Accept"), path)
	if contentType == "" {
		http.Error(w, "the document is available as "+typeJSON, http.StatusNotAcceptable)
		return
	}
	doc, err := h.document(path, contentType)
	switch hash := r.URL.Query().Get("hash"); {
	case err != nil:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	case doc == nil:
		http.NotFound(w, r)
	case hash == "":
		w.Header().Set("Cache-Control", "no-cache, private")
		doc.serve(w, r)
	case hash == doc.hash:
		w.Header().Set("Cache-Control", "public, immutable, max-age=31536000")
		doc.serve(w, r)
	default: // not permanent, because nodes have different documents during an upgrade
		http.Redirect(w, r, path+"?hash="+doc.hash, http.StatusFound) //nolint:gosec // G710: path names one of the documents
	}
}

// negotiate returns the first content type in an Accept header that is available, or "".
func negotiate(accept, path string) string {
	for clause := range strings.SplitSeq(accept, ",") {
		name, _, _ := strings.Cut(clause, ";")
		name = strings.TrimSpace(name)
		switch {
		case name == "" || name == "*/*" || name == "application/*" || name == typeJSON:
			return typeJSON
		case path == "/openapi/v2" && strings.HasPrefix(name, typeProtobufPrefix):
			return typeProtobuf
		}
	}
	return ""
}

// list returns the resources that discovery lists.
func (h *handler) list() []*resource.Resource {
	return slices.DeleteFunc(slices.Clone(h.resources()), func(r *resource.Resource) bool { return r.Listed != nil && !r.Listed() })
}

// document returns the document at a path, or nil.
func (h *handler) document(path, contentType string) (*document, error) {
	if path == "/openapi/v2" {
		return h.v2[contentType].document(h.list)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if listed := h.list(); !slices.Equal(listed, h.listed) {
		h.listed = listed
		h.v3 = versionsOf(listed, h.v3)
		h.index = nil
	}
	var err error
	switch {
	case path == pathV3:
		if h.index == nil {
			h.index, err = packIndex(h.v3)
		}
		return h.index, err
	case h.v3[path] != nil:
		return h.v3[path].document(new(schemas.Loader))
	}
	return nil, nil
}

func (d *document) serve(w http.ResponseWriter, r *http.Request) {
	etag := `"` + d.hash + `"`
	w.Header().Set("Etag", etag)
	w.Header().Set("Vary", "Accept, Accept-Encoding")
	if strings.Contains(r.Header.Get("If-None-Match"), etag) {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	w.Header().Set("Content-Type", d.contentType)
	body := d.plain
	if acceptsGzip(r) {
		w.Header().Set("Content-Encoding", "gzip")
		body = d.gzipped
	}
	_, _ = io.Copy(w, body()) // fails only if the client has disconnected
}

func acceptsGzip(r *http.Request) bool {
	for coding := range strings.SplitSeq(r.Header.Get("Accept-Encoding"), ",") {
		if strings.TrimSpace(coding) == "gzip" {
			return true
		}
	}
	return false
}
