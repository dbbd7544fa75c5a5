package cache

import (
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// Anchored reports whether a Pod uses data that exists only on its node, so that a replacement
// would have to run there too.
func (c *Cache) Anchored(p *Pod) bool {
	return p.Node != "" && slices.ContainsFunc(p.Lasting(), func(name string) bool {
		namespace, name, _ := strings.Cut(name, "/")
		claim := c.Claims[state.Key{Kind: object.KindPersistentVolumeClaim, Namespace: namespace, Name: name}]
		return claim != nil && c.Volumes[claim.Volume] != nil && c.Volumes[claim.Volume].Node == p.Node
	})
}
