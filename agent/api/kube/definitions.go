package kube

import (
	"bytes"
	"context"
	"net/http"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apiserver/pkg/warning"
)

// customCatalog returns the custom resources that the local state defines.
func (s *Server) customCatalog() *catalog {
	s.mu.Lock()
	defer s.mu.Unlock()
	if resources := s.cfg.Custom(); s.custom == nil || !slices.Equal(resources, s.custom.resources) {
		s.custom = newCatalog(s, resources, s.custom)
	}
	return s.custom
}

// resolveCustom sets the endpoint of a request for a custom resource, or leaves it nil if there is
// no such resource. A node that is behind must not report an established kind as missing, because
// controllers remember that until they restart.
func (s *Server) resolveCustom(r *http.Request, route *Route) error {
	route.endpoint = s.customCatalog().find(route.info)
	query := r.URL.Query()
	if route.endpoint == nil || route.Class != Write && query.Get("resourceVersion") == "" && query.Get("continue") == "" {
		if err := s.catchUp(r.Context()); err != nil {
			return err
		}
		route.endpoint = s.customCatalog().find(route.info)
	}
	if info := *route.info; route.endpoint == nil && len(info.Parts) == 3 {
		info.Subresource = ""
		if s.customCatalog().find(&info) != nil {
			return apierrors.NewNotFound(route.subject().resource, info.Name)
		}
	}
	if e := route.endpoint; e != nil && e.parent.Custom.Warning != "" {
		warning.AddWarning(r.Context(), "", e.parent.Custom.Warning)
	}
	return nil
}

// catchUp calls Config.CatchUp unless it has already succeeded for the request.
func (s *Server) catchUp(ctx context.Context) error {
	done := &responseFrom(ctx).caughtUp
	if done.Load() {
		return nil
	}
	err := s.cfg.CatchUp(ctx)
	done.Store(err == nil)
	return err
}

// catchUpIfLed is like catchUp, but accepts the local state while there is no leader. Clients need
// discovery even to read logs.
func (s *Server) catchUpIfLed(ctx context.Context) error {
	if s.cfg.Backend.Cfg.Consensus.Leader() == "" {
		return nil
	}
	return s.catchUp(ctx)
}

// writeDefinition runs the handlers that write CustomResourceDefinitions one at a time. A decoded
// definition is many times larger than its request, and installers send dozens at once. The body has
// been read and the response is sent afterwards, so that a slow client delays no other.
func (s *Server) writeDefinition(w http.ResponseWriter, r *http.Request, h http.Handler) error {
	select {
	case s.definitionWrites <- struct{}{}:
	case <-r.Context().Done():
		return r.Context().Err()
	}
	held := &heldResponse{ResponseWriter: w}
	func() {
		defer func() { <-s.definitionWrites }()
		h.ServeHTTP(held, r)
	}()
	_, _ = held.body.WriteTo(w) // the client may have disconnected
	return nil
}

// A heldResponse collects the body of a response.
type heldResponse struct {
	http.ResponseWriter
	body bytes.Buffer
}

func (h *heldResponse) Write(p []byte) (int, error) { return h.body.Write(p) }
