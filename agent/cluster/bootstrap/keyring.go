package bootstrap

import (
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// GossipKeys returns the keys in the cluster's Keyring, or nil if store has none yet.
func GossipKeys(store *state.Store) ([][]byte, error) {
	row, ok := store.Get(state.Key{Kind: object.KindKeyring, Name: object.KeyringName})
	if !ok {
		return nil, nil
	}
	ring, err := object.Decode[object.Keyring](row)
	if err != nil {
		return nil, err
	}
	var keys [][]byte
	for _, k := range ring.Spec.Keys {
		keys = append(keys, k.Key)
	}
	return keys, nil
}
