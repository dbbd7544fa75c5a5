package api

import (
	"net/http"
	"strings"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/inflight"
)

// tenantOf returns the name under which the memory of a caller's requests is counted. All tokens
// and ServiceAccounts of a namespace share one, because a user of the namespace can create more.
// limited is false for cluster-wide users, whose manifests may be larger.
func tenantOf(c *backend.Caller) (name string, limited bool) {
	account, isAccount := strings.CutPrefix(c.Name, "system:serviceaccount:")
	switch {
	case c.Unverified:
		return "unverified", true
	case c.Namespace != "":
		return "namespace " + c.Namespace, true
	case isAccount:
		namespace, _, _ := strings.Cut(account, ":")
		return "namespace " + namespace, true
	}
	return c.Name, false
}

// withClaim returns a request whose handler accounts for its memory in claim, and the writer for
// its response.
func withClaim(w http.ResponseWriter, r *http.Request, claim *inflight.Claim) (http.ResponseWriter, *http.Request) {
	if c := requestCall(r); c.verb == write || c.kube != nil && c.verb == read {
		w = claimResponse{w, claim}
	}
	return w, r.WithContext(inflight.With(r.Context(), claim))
}

// A claimResponse ends the turn of a large request when its response starts.
type claimResponse struct {
	http.ResponseWriter
	claim *inflight.Claim
}

func (w claimResponse) Write(p []byte) (int, error) {
	w.claim.Respond()
	return w.ResponseWriter.Write(p)
}

func (w claimResponse) Flush() {
	w.claim.Respond()
	_ = http.NewResponseController(w.ResponseWriter).Flush() // the next Write reports the error
}

func (w claimResponse) Unwrap() http.ResponseWriter { return w.ResponseWriter }
