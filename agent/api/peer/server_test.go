package peer

import (
	"testing"

	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// The handler's wrappers must call the Server's methods instead of recursing.
func TestPeerHandlerDelegates(t *testing.T) {
	p := &peerHandler{Server: New(&backend.Server{}, nil, nil)}
	if _, err := p.Enroll(t.Context(), &skeinv1.JoinRequest{PublicKey: []byte("none")}); err == nil {
		t.Error("Enroll() with an invalid key succeeded, want an error")
	}
	if _, err := p.Inspect(t.Context(), &skeinv1.InspectRequest{Pods: map[string]string{"n2": "none"}}); err == nil {
		t.Error("an invalid address was accepted")
	}
}
