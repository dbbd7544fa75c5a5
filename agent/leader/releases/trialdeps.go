package releases

import (
	"context"

	"github.com/skein-dev/skein/agent/leader/releases/checks"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// Closures asks the nodes about the release.Closure of a project.
type Closures interface {
	// Confirm returns once every node that is not lost enforces the stored Closure, and would do so
	// after a reboot. Its error names a node that does not.
	Confirm(ctx context.Context, namespace string) error
	// Drain returns once the requests that reached the project before its Closure have finished.
	Drain(ctx context.Context, namespace string) error
}

// An Inspector examines the Pods of a project from their nodes, also while the project is closed.
type Inspector interface {
	checks.Inspector

	// Pull returns once the nodes that may run the workloads have their images.
	Pull(ctx context.Context, namespace string, workloads []object.Object) error
	// LastLog returns the last few lines that a service has logged, shortened and printable. It prefers
	// a container that has failed.
	LastLog(ctx context.Context, namespace, service string) []string

	// CheckOverlay returns why the nodes that may run the workloads cannot give them an overlay, or "". It
	// changes no data, and ignores the locks of the project's own Pods.
	CheckOverlay(ctx context.Context, namespace string, overlay *release.Overlay, workloads []object.Object) (refusal string, _ error)
	// OverlayProblem returns why the overlay of the project's Closure no longer allows a fair test, or nil.
	// Its cause is release.CauseNoRoom or release.CauseInterrupted. It must be cheap.
	OverlayProblem(ctx context.Context, namespace string) (*release.Problem, error)
}

// TrialVolumes checks the volumes of a trial. The caller must not hold the turn.
type TrialVolumes interface {
	// ReadyForTrial returns why a trial cannot begin now, such as a mirror that is not in sync, a lack
	// of room or a restore in progress, or "".
	ReadyForTrial(ctx context.Context, namespace string, claims []string) string
	// FillingDisk describes a disk that is about to drop the snapshots of the claims or to refuse
	// their writes, or returns "". It must be cheap.
	FillingDisk(namespace string, claims []string) string
}
