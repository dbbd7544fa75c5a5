package network

import (
	"sync"

	"github.com/moby/sys/user"
)

// RelayUser returns the user and group ID of the relay, by which the Service table recognizes its sockets.
// Neither distributions nor systemd assign it, and no Pod's user namespace maps it.
var RelayUser = sync.OnceValue(func() uint32 {
	const preferred, inContainer = 0x7fff0001, 65531

	ranges, _ := user.CurrentProcessUIDMap() // a kernel without user namespaces has no map
	for _, r := range ranges {
		if r.ID <= preferred && preferred < r.ID+r.Count {
			return preferred
		}
	}
	return inContainer
})
