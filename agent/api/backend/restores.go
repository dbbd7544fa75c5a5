package backend

import "context"

// RestorePlacer chooses the node for restored volumes while this agent is the leader.
type RestorePlacer interface {
	PlaceRestore(ctx context.Context, req RestoreRequest) (RestorePlacement, error)
}

// RestoreRequest asks for one node for claims that are restored together.
type RestoreRequest struct {
	Namespace string
	Claims    map[string]int64  // sizes in bytes, by name; 0 if unknown
	Node      string            // the user's choice, if any
	Volumes   map[string]string // IDs of the new volumes, by claim
	Images    map[string]int64  // sizes of those that are known to become mirrored, by claim
}

// RestorePlacement is the response to a RestoreRequest.
type RestorePlacement struct {
	Node     string   // empty if no node is available
	Related  []string // other claims that Pods use together with the restored ones
	Warnings []string
	NoRoom   string // why the request's Images do not fit on Node, or empty
	// Reserve replaces the request's Images once the files are on the node, and checks them again.
	Reserve func(ctx context.Context, images map[string]int64) (noRoom string, err error)
	Release func() // must be called when the restore has ended
}
