//go:build !linux

package dirlock

import "errors"

// TryLock needs Linux.
func TryLock(string) (unlock func(), _ error) { return nil, errors.ErrUnsupported }
