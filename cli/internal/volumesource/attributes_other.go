//go:build !linux

package volumesource

// attributes returns nothing, because the extended attributes of other systems mean nothing on a node.
func attributes(string) (map[string]string, error) { return nil, nil }
