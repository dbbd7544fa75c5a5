package backend

import "context"

// RestorePlacer chooses the node for restored volumes while this agent is the leader.
type RestorePlacer interface {
	PlaceRestore(ctx context.Context, req RestoreRequest) (RestorePlacement, error)
}

// RestoreRequest asks for one node for claims that are restored together.
type RestoreRequest struct {
	Namespace string
	Claims    map[string]int64 // sizes in bytes, by name; 0 if unknown
	Node      string           // the user's choice, if any
	Room      map[string]int64 // free bytes by node, minus the space reserved for volume growth
}

// RestorePlacement is the response to a RestoreRequest.
type RestorePlacement struct {
	Node     string   // empty if no node is available
	Related  []string // other claims that Pods use together with the restored ones
	Warnings []string
	Release  func() // must be called when the restore has ended
}
