// Package datause describes how the Pods of a node use the data that outlives them.
package datause

// A Use is a Pod's mount of a host path or of a persistent volume.
type Use struct {
	// Namespace is empty for a Pod that the node has no record of. Pod is then its UID, and the Pod may
	// write to any data.
	Namespace, Pod string
	// ID is a clean host path, which may pass symbolic links, or the ID of a volume.
	ID     string
	Writes bool
}
