package streaming

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/projectop"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// reach returns the name under which a user's stream reaches a Pod on its node. It refuses the Pods of a
// closed project. Streams that are older than the Closure end before the snapshot, with their Pods.
func (s *Server) reach(pod *corev1.Pod) (*skeinv1.ObjectRef, error) {
	if err := s.CheckOpen(pod); err != nil {
		return nil, err
	}
	return byUID(pod), nil
}

// awaitOpen waits until the project of a workload or a Service is open. It does not wait for a named Pod,
// which the trial may replace. notify may be nil.
func (s *Server) awaitOpen(ctx context.Context, ref *skeinv1.ObjectRef, notify func(string) error) error {
	row, kind, err := s.Row(ref)
	if err != nil || kind.Name == object.KindPod {
		return nil //nolint:nilerr // the selection of the Pod reports it
	}
	meta, err := object.Meta(row)
	if err != nil {
		return err
	}
	return s.AwaitTrial(ctx, func() *projectop.Operation { return projectop.Enclosing(s.Cfg.Consensus.Store(), meta) }, notify)
}
