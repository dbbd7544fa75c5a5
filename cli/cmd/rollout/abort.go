package rollout

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/releasewatch"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func abort(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return changeRollout(s, skeinv1.RolloutChange_ROLLOUT_CHANGE_ABORT)(c)
	}
	return abortTrial(s, c)
}

// abortTrial undoes the trial of a Compose project, and waits until the project is open.
func abortTrial(s *cmdutil.Session, c *cli.Context) error {
	cluster, err := connectToProject(s, c)
	if err != nil {
		return err
	}
	waiter, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}

	project := cluster.Namespace
	historyHint := `"skein rollout history -n ` + project + `" lists the releases to which an undo can return`
	current, err := releasewatch.Current(c.Context, cluster, project)
	if err != nil {
		return err
	}
	if current.GetTrial() == nil || current.GetId() == "" { // a request without an ID takes the project down
		return clierr.Failed("to abort the rollout of one service, name its Deployment; "+historyHint,
			"project %s has no trial in progress; nothing was changed", project)
	}

	request := &skeinv1.CancelReleaseRequest{Namespace: project, Id: current.GetId()}
	if _, err := cluster.CancelRelease(client.Idempotent(c.Context), request); err != nil {
		return err
	}

	last, err := releasewatch.Watch(c.Context, releasewatch.Options{Waiter: waiter, ID: current.GetId(), DefaultTimeout: !c.IsSet("timeout")})
	switch {
	case !last.GetDone(), last.GetTrial().GetStuck():
		return err
	case last.GetFailure() == nil:
		return clierr.Failed(historyHint, "the trial passed before it could be aborted; nothing was changed")
	}
	fmt.Fprintln(s.Text(), textutil.Sanitize("project "+project+": the trial has ended; "+last.GetSummary()))
	return nil
}
