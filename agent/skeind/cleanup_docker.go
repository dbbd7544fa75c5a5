package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/skein-dev/skein/agent"
	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/cluster/bootstrap"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

const movedProjectsWarning = `warning: these projects have not moved back to Docker: %s
Do not start them there: Docker lacks what they have written to skein's volumes.
To give Docker that data, start skein again, and run "skein down --to-docker".
After a purge, a new cluster must first adopt the volumes in persistent/; see docs/operate/dead-server.md.
`

// warnAboutMovedProjects names the projects that skein has taken from this host's Docker, and still has. The
// removal of the package runs it, after which the user is likely to start Docker's stale copies.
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
		dockerIsCurrent := p.Phase.Owner() == dockerproject.OwnerDocker || p.Phase == dockerproject.InImporting
		if p.Node == self && !dockerIsCurrent {
			names = append(names, p.Namespace)
		}
	}
	return names
}
