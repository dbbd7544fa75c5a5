package movein

import (
	"context"
	"fmt"

	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
)

// readHostSockets finds the ports of the candidates' containers that use the host's network.
func (h *host) readHostSockets(ctx context.Context, in *plan.Input) error {
	in.HostSockets = map[string][]plan.HostSocket{}
	for _, candidate := range in.Candidates {
		for _, c := range candidate.Containers {
			if !c.HostConfig.NetworkMode.IsHost() {
				continue
			}
			if c.State.Pid == 0 {
				candidate.Notes = append(candidate.Notes, unknownPortsNote(dockerengine.Service(c), "it is not running"))
				continue
			}

			pids, err := h.Engine.Top(ctx, c.ID)
			if err != nil {
				return err
			}
			in.HostSockets[c.ID], err = socketsOf(pids)
			if err != nil { // the kernel may lack socket diagnostics
				candidate.Notes = append(candidate.Notes, unknownPortsNote(dockerengine.Service(c), err.Error()))
			}
		}
	}
	return nil
}

func unknownPortsNote(service, reason string) string {
	return fmt.Sprintf("cannot list the ports of %s, so a rebuilt server needs this firewall to protect them: %s", service, reason)
}
