package addresses

import (
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// listenerReportDelay is how long a Node may still list the port of a program that has stopped. Nodes
// check their ports every five seconds.
const listenerReportDelay = 5500 * time.Millisecond

// withListener records that err refuses a port because a Node lists a program on it.
func withListener(p *corev1.ServicePort, err error) error {
	if e, ok := errors.AsType[*reject.Error](err); ok {
		e.Listener = programKey(p.Port, p.Protocol)
	}
	return err
}

// AwaitFreePort reports whether err refuses the port of a program that turns out to have stopped. A
// user often stops a program and publishes its port in one command line.
func AwaitFreePort(rows *state.Store, ctx context.Context, by request.Writer, err error) bool {
	refusal, ok := errors.AsType[*reject.Error](err)
	if !ok || refusal.Listener == "" || by.Source == request.FromCluster {
		return false
	}

	watch := rows.Changed(state.Selector{Kind: object.KindNode})
	defer watch.Close()
	ctx, cancel := context.WithTimeout(ctx, listenerReportDelay)
	defer cancel()

	listens := func(node *state.Row) bool {
		keys, err := allocatedBy(node)
		return err != nil || slices.Contains(keys, refusal.Listener)
	}
	for slices.ContainsFunc(rows.List(object.KindNode, "", ""), listens) {
		select {
		case <-ctx.Done():
			return false
		case <-watch.C():
		}
	}
	return true
}
