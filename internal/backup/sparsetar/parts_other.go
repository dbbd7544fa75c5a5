//go:build !linux

package sparsetar

import "os"

// DataParts reports the whole file as data.
func DataParts(_ *os.File, size int64) ([]Part, error) { return []Part{{0, size}}, nil }
