package object

import (
	"github.com/skein-dev/skein/agent/object/listing"
	"github.com/skein-dev/skein/consensus/state"
)

// ListingKey returns the key of the Listing of a namespace's Compose project.
func ListingKey(namespace string) state.Key {
	return state.Key{Kind: listing.KindListing, Namespace: namespace, Name: listing.Name}
}
