package store

import (
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// listenerReportDelay is how long a Node may still list the port of a program that has stopped. Nodes
// check their ports every five seconds.
const listenerReportDelay = 5500 * time.Millisecond

// withListener records that err refuses a port because a Node lists a program on it.
func withListener(p *corev1.ServicePort, err error) error {
	if e, ok := errors.AsType[*Error](err); ok {
		e.listener = programKey(p.Port, p.Protocol)
	}
	return err
}

// awaitFreePort reports whether err refuses the port of a program that turns out to have stopped. A
// user often stops a program and publishes its port in one command line.
func (s *Store) awaitFreePort(ctx context.Context, by Writer, err error) bool {
	refusal, ok := errors.AsType[*Error](err)
	if !ok || refusal.listener == "" || by.Source == FromCluster {
		return false
	}

	watch := s.state().Changed(state.Selector{Kind: object.KindNode})
	defer watch.Close()
	ctx, cancel := context.WithTimeout(ctx, listenerReportDelay)
	defer cancel()

	listens := func(node *state.Row) bool {
		keys, err := allocatedBy(node)
		return err != nil || slices.Contains(keys, refusal.listener)
	}
	for slices.ContainsFunc(s.state().List(object.KindNode, "", ""), listens) {
		select {
		case <-ctx.Done():
			return false
		case <-watch.C():
		}
	}
	return true
}
