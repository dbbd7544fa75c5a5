package copy

import (
	"errors"
	"fmt"
	"net"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

var (
	// errAbsent means that the volume is not on this node: no Pod has used it yet, or its data is
	// lost.
	errAbsent = errors.New("the volume's data is not on this node")
	// errUsed means that the final transfer cannot finish because a container still uses the
	// volume.
	errUsed = errors.New("a container still uses the volume")
	// errStalled aborts a transfer that makes no progress.
	errStalled = errors.New("the transfer has stalled")
)

// isTransient reports whether an error usually resolves itself. Such errors occur because nodes
// restart, and learn of changes at different times.
func isTransient(err error) bool {
	transient := []error{errAbsent, errUsed, replication.ErrBusy, replication.ErrOwned, replication.ErrGeneration}
	for _, target := range transient {
		if errors.Is(err, target) {
			return true
		}
	}

	if isUnreachable(err) {
		return true
	}

	switch connect.CodeOf(err) {
	case connect.CodeCanceled, connect.CodeDeadlineExceeded, connect.CodeAborted, connect.CodeFailedPrecondition:
		return true
	}
	return false
}

// isUnreachable reports whether err came from the transport rather than from the other node.
func isUnreachable(err error) bool {
	var connectErr *connect.Error
	if errors.As(err, &connectErr) {
		failedLocally := !connectErr.IsRemote() && connectErr.Code() == connect.CodeUnknown
		if failedLocally || connectErr.Code() == connect.CodeUnavailable {
			return true
		}
	}

	var netErr net.Error
	return errors.As(err, &netErr)
}

// maxProblem bounds the length of a reported failure, in bytes.
const maxProblem = 300

// explain describes why replication to a node failed. The same failure always produces the same
// text, so that the leader stores it only once.
func explain(node string, err error) string {
	switch {
	case errors.Is(err, replication.ErrFull):
		return "the disk of node " + node + " does not have enough free space for the replica"
	case errors.Is(err, replication.ErrFreeze):
		return fmt.Sprintf("the volume's Pods would be frozen for more than %s while the last changes are read; set "+
			"the annotation %s on them to a command that makes the files safe to read while the Pods run",
			replication.DefaultMaxFreeze, storage.AnnotationBeforeCopy)
	case errors.Is(err, errAbsent):
		return "the volume has no data on its node: no Pod has used it yet, or the data is lost"
	case isUnreachable(err):
		return "node " + node + " is unreachable"
	}

	text := err.Error()
	var connectErr *connect.Error
	if errors.As(err, &connectErr) {
		text = connectErr.Message()
	}

	if len(text) > maxProblem {
		text = text[:maxProblem] + "…"
	}
	return strings.ToValidUTF8(text, "?") // protobuf would reject the whole report otherwise
}
