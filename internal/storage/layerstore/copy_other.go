//go:build !linux

package layerstore

import (
	"context"
	"errors"
)

func (c *Copy) run(context.Context, bool) error { return errors.ErrUnsupported }

// Measure needs Linux.
func Measure(context.Context, string) (Usage, error) { return Usage{}, errors.ErrUnsupported }
