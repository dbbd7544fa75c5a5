package inspection

import (
	"context"
	"errors"

	"github.com/skein-dev/skein/agent/object/release"
)

// Activity returns what the nodes have seen of a project's services.
func (*Server) Activity(context.Context, string) (release.ProjectActivity, error) {
	return release.ProjectActivity{}, errors.ErrUnsupported
}
