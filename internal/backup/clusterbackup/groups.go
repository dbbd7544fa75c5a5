package clusterbackup

import skeinv1 "github.com/skein-dev/skein/proto/skein/v1"

// Groups returns the claims of each volume archive.
func (c *Contents) Groups() (out []*skeinv1.RestoreGroup) {
	for _, part := range c.Of(Volumes) {
		out = append(out, &skeinv1.RestoreGroup{Namespace: part.Namespace, Claims: part.Claims})
	}
	return out
}
