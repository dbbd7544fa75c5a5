//go:build !linux

package sshshell

import (
	"context"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// OpenLocal fails, because the scripts need Linux.
func OpenLocal(context.Context, Options) (*Shell, error) {
	return nil, clierr.Failed("run the command on the server, or name the server as USER@HOST", "this computer does not run Linux")
}
