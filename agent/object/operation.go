package object

import (
	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
)

// OperationKey returns the key of the cluster's Operation.
func OperationKey() state.Key {
	return state.Key{Kind: cluster.KindOperation, Name: cluster.OperationName}
}

// RebootWindowKey returns the key of the cluster's RebootWindow.
func RebootWindowKey() state.Key {
	return state.Key{Kind: cluster.KindRebootWindow, Name: cluster.RebootWindowName}
}

// CurrentOperation returns the running or the last Operation and the version of its row. It returns
// nil and 0 if there has been none.
func CurrentOperation(store Getter) (*cluster.Operation, uint64, error) {
	row, ok := store.Get(OperationKey())
	if !ok {
		return nil, 0, nil
	}
	op, err := Decode[cluster.Operation](row)
	return op, row.Version, err
}

// CurrentWindow returns the maintenance window and its text, or nil if none is set.
func CurrentWindow(store Getter) (*cluster.Window, string, error) {
	row, ok := store.Get(RebootWindowKey())
	if !ok {
		return nil, "", nil
	}
	stored, err := Decode[cluster.RebootWindow](row)
	if err != nil {
		return nil, "", err
	}
	w, err := cluster.ParseWindow(stored.Window)
	return w, stored.Window, err
}
