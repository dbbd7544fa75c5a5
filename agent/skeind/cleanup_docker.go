package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strings"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/volume/dockervolume/view"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
	"github.com/skein-dev/skein/internal/project/inplace"
)

const movedProjectsWarning = `warning: these projects have not moved back to Docker: %s
Do not start them there: Docker can only read their volumes.
To give Docker that data, start skein again, and run "skein down --to-docker".
After a purge, a new cluster must first adopt the volumes in persistent/; see docs/operate/dead-server.md.
`

// warnAboutMovedProjects names the projects that skein has taken from this host's Docker, and still has. The
// removal of the package runs it, after which the user is likely to start them in Docker.
func warnAboutMovedProjects(dataDir string, warnings io.Writer) {
	id, err := identity.Load(bootstrap.IdentityDir(dataDir))
	if err != nil {
		return // a host that never joined has moved nothing
	}
	if names := movedProjects(agent.StoredReplica(dataDir), id.Name()); len(names) > 0 {
		fmt.Fprintf(warnings, movedProjectsWarning, strings.Join(names, ", "))
	}
}

func movedProjects(store *state.Store, self string) (names []string) {
	projects, _ := object.DockerProjects(store) // an unreadable record must not prevent the removal
	for _, p := range projects {
		if p.Node == self && p.Phase.Owner() != dockerproject.OwnerDocker {
			names = append(names, p.Namespace)
		}
	}
	return names
}

// removeViews removes the views of the volumes in a data directory that has been deleted.
func removeViews(host view.Host, dataDir string) error {
	views, err := host.List()
	if errors.Is(err, fs.ErrNotExist) { // the host has no systemd
		return nil
	}

	for _, v := range views {
		if inplace.Within(v.Source, filepath.Clean(dataDir)) {
			err = errors.Join(err, host.Remove(v))
		}
	}
	return err
}
