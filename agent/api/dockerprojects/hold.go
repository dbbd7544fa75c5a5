package dockerprojects

import (
	"context"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// holdTimeout is how long a command waits for the hold of another one, which may just have been killed.
const holdTimeout = 2 * time.Second

// A hold is the connection of the command that moves some projects. It exists only in the leader's memory.
type hold struct {
	id, user string
	ended    chan struct{}
}

// IsHeld reports whether a command is moving the project in a namespace.
func (s *Server) IsHeld(namespace string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.holds[namespace] != nil
}

// HoldDockerMove holds namespaces until the client disconnects, or the leader changes.
func (h *handler) HoldDockerMove(ctx context.Context, req *skeinv1.HoldDockerMoveRequest, stream skeinv1connect.DockerProjectServiceHoldDockerMoveServerStream) error {
	if err := h.requireLeader(); err != nil {
		return err
	}
	ctx, cancel := h.UntilLeaderChange(ctx)
	defer cancel()

	own := &hold{id: req.GetId(), user: backend.CallerFrom(ctx).Name, ended: make(chan struct{})}
	defer h.release(own, req.GetNamespaces())
	timeout := time.After(holdTimeout)
	for {
		namespace, other := h.acquire(own, req.GetNamespaces())
		if other == nil {
			break
		}

		select {
		case <-other.ended:
		case <-ctx.Done():
			return backend.ErrNotLeader
		case <-timeout:
			return refusal("wait until it has finished, or interrupt it", "another command by %s is moving project %s", other.user, namespace)
		}
	}

	if err := stream.Send(&skeinv1.HoldDockerMoveResponse{}); err != nil {
		return err
	}
	<-ctx.Done()
	return backend.ErrNotLeader
}

// acquire takes all namespaces, or returns one that another command holds.
func (s *Server) acquire(own *hold, namespaces []string) (namespace string, other *hold) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, namespace := range namespaces {
		if other := s.holds[namespace]; other != nil && other.id != own.id {
			return namespace, other
		}
	}
	for _, namespace := range namespaces {
		s.holds[namespace] = own
	}
	return "", nil
}

func (s *Server) release(own *hold, namespaces []string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, namespace := range namespaces {
		if s.holds[namespace] == own {
			delete(s.holds, namespace)
		}
	}
	close(own.ended)
}
