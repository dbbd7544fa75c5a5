package releasewatch

import (
	"context"
	"fmt"
	"time"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

const (
	// maxTrialWait equals the cluster's limit for an exec.
	maxTrialWait = 10 * time.Minute
	trialPoll    = time.Second
	// pollTimeout limits the delay of a command that works without a leader.
	pollTimeout = 3 * time.Second
)

// AwaitTrial waits while a project is in a trial that is not stuck, prints the reason, and reports
// whether it has waited. It does not wait if it cannot read the project's state: the cluster itself
// refuses a request that must not run.
func AwaitTrial(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, project string) (waited bool, _ error) {
	reason := "project " + project + " is in the trial of a release"
	start := time.Now()
	for isOnTrial(ctx, cluster, project) {
		if !waited {
			fmt.Fprintln(s.Stderr, "waiting, because "+textutil.Sanitize(reason))
			waited = true
		}
		if time.Since(start) >= maxTrialWait {
			return true, clierr.Failed(`try again when the trial has ended; "skein status" shows its progress`, "%s", reason)
		}
		if !client.Sleep(ctx, trialPoll) {
			break
		}
	}
	return waited, ctx.Err()
}

func isOnTrial(ctx context.Context, cluster *client.Cluster, project string) bool {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()

	progress, err := Current(ctx, cluster, project)
	return err == nil && progress.GetTrial() != nil && !progress.GetDone()
}
