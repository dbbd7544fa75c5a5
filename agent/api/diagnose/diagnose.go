// Package diagnose reports the health of the cluster and explains the state of its objects. It
// implements "skein status", "doctor" and "explain", and the wait that follows a change.
//
// The package never modifies the cluster or an object (see [object.Shared]), and does not depend on any RPC handler. Callers must
// authorize a request first. Details that only administrators may see are included if the caller in
// the context is an administrator (see [backend.WithCaller]).
package diagnose

import (
	"context"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Containers reads from the containers of any node.
type Containers interface {
	// Tail returns the last lines of a Pod's output, or nil if they cannot be read.
	Tail(ctx context.Context, pod *corev1.Pod, lines int64) []string
	// UsageOf samples the resource usage of a node's containers.
	UsageOf(ctx context.Context, node string) ([]*skeinv1.ContainerUsage, error)
	// ProbePort checks whether a Pod accepts TCP connections on a port.
	ProbePort(ctx context.Context, pod *corev1.Pod, port int32) networking.PortState
}

// Images reports on the replication of pushed images.
type Images interface {
	ImageStatus() (problems, notes []string, err error)
}

// Rollouts reads the revisions of Deployments.
type Rollouts interface {
	// RolloutOf returns a Deployment with its revisions.
	RolloutOf(d *appsv1.Deployment) (*object.Rollout, error)
	// DesiredHash returns the hash of a Deployment's desired revision.
	DesiredHash(d *appsv1.Deployment) string
}

// PullWatcher reports the progress of image pulls during one call of [Diagnoser.Await].
type PullWatcher interface {
	// Until sends the progress of the unready Pods' pulls until changed fires or recheck, if
	// positive, has elapsed. It returns backend.ErrTimedOut when deadline fires.
	Until(ctx context.Context, changed <-chan struct{}, deadline <-chan time.Time, unready []*corev1.Pod,
		recheck time.Duration, send func(*skeinv1.AwaitResponse) error) error
	// Last sends any unreported progress if done is true.
	Last(done bool, send func(*skeinv1.AwaitResponse) error) error
	Close()
}

// Config holds the dependencies of a Diagnoser. All fields are required.
type Config struct {
	Backend    *backend.Server // the cluster state and the connections to other nodes
	Containers Containers
	Images     Images
	Rollouts   Rollouts
	WatchPulls func(context.Context) PullWatcher
}

// Diagnoser reports on the cluster as seen from one node. It is safe for concurrent use.
type Diagnoser struct {
	*backend.Server
	// Inspector must be set before the first request. If it is nil, no page is requested.
	Inspector PageInspector
	// MoveIsHeld reports whether a command is moving a project from or to Docker. It may be nil.
	MoveIsHeld func(namespace string) bool

	containers Containers
	images     Images
	rollouts   Rollouts
	watchPulls func(context.Context) PullWatcher
	custom     customHealth
	openPorts  openPorts
}

// New returns a Diagnoser.
func New(cfg Config) *Diagnoser {
	return &Diagnoser{Server: cfg.Backend, containers: cfg.Containers, images: cfg.Images, rollouts: cfg.Rollouts, watchPulls: cfg.WatchPulls}
}
