package volumes

import (
	"context"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// workOn describes work on a claim and on its consistency group.
func (s *Server) workOn(name, namespace, claim string) backend.DataWork {
	work := backend.DataWork{Name: name + " of persistentvolumeclaim/" + claim, Namespace: backend.NamespaceOrDefault(namespace), Claims: []string{claim}}
	if volume := s.VolumeOf(work.Namespace, claim); volume != nil {
		_, others, _ := s.otherSources(volume) // the work itself reports an error
		work.Claims = append(work.Claims, others...)
	}
	return work
}

// awaitTrial waits for the trial of a claim, unless that is stuck. The leader decides about the request.
func (s *Server) awaitTrial(ctx context.Context, claim state.Key, send func(*skeinv1.AwaitResponse) error) error {
	blocker := func() *projectop.Operation {
		if t := projectop.TrialOfClaim(s.Cfg.Consensus.Store(), claim.Namespace, claim.Name); t.Running() {
			return t
		}
		return nil
	}
	return s.AwaitTrial(ctx, blocker, func(reason string) error { return send(&skeinv1.AwaitResponse{Line: reason}) })
}
