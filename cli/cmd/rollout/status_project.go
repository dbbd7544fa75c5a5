package rollout

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/job"
	"github.com/skein-dev/skein/cli/internal/releasewatch"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// projectStatus describes or follows the newest release of a Compose project.
func projectStatus(s *cmdutil.Session, c *cli.Context) error {
	cluster, err := connectToProject(s, c)
	if err != nil {
		return err
	}

	if !watches(c) {
		return printProjectStatus(c.Context, s, cluster)
	}

	waiter, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}

	headline := ""
	printHeadline := func(progress *skeinv1.ReleaseProgress) {
		if text := describeProgress(cluster.Namespace, progress); text != headline {
			headline = text
			fmt.Fprintln(s.Text(), text)
		}
	}

	followJob := func(ctx context.Context, migration *skeinv1.Applied) error {
		_, err := job.Follow(ctx, s, waiter, migration.GetObject(), []*skeinv1.Applied{migration})
		return err
	}

	last, err := releasewatch.Watch(c.Context, releasewatch.Options{
		Waiter: waiter, DefaultTimeout: !c.IsSet("timeout"), OnProgress: printHeadline, PrintsActivity: true,
		FollowJob: followJob, ContinueHint: "to continue, apply the project again",
	})
	if last != nil {
		printHeadline(last)
	}
	return err
}

// watches reports whether "rollout status" is to wait.
func watches(c *cli.Context) bool {
	if c.IsSet("watch") {
		return c.Bool("watch")
	}
	return c.IsSet("timeout")
}

func printProjectStatus(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster) error {
	progress, err := releasewatch.Current(ctx, cluster, cluster.Namespace)
	if err != nil {
		return err
	}

	fmt.Fprintln(s.Text(), describeProgress(cluster.Namespace, progress))
	if failure := progress.GetFailure(); failure != nil {
		fmt.Fprintln(s.Text(), textutil.Sanitize(failure.GetMessage()))
	}
	for _, service := range progress.GetServices() {
		fmt.Fprintln(s.Text(), textutil.Sanitize("  "+service.GetName()+": "+service.GetState()))
	}

	releasewatch.PrintTrialLog(s.Text(), progress)
	s.Warn(progress.GetWarnings())
	if failure := progress.GetFailure(); failure.GetDataWarning() != "" {
		s.Warn([]string{failure.GetDataWarning() + "; " + failure.GetDataHint()})
	}
	if !progress.GetDone() {
		fmt.Fprintln(s.Stderr, "hint: use -w to wait and get the result as an exit code")
	}
	return nil
}

func describeProgress(project string, progress *skeinv1.ReleaseProgress) string {
	text := "project " + project + ": " + progress.GetOutcome()
	if progress.GetNumber() > 0 {
		text = fmt.Sprintf("release %d of %s", progress.GetNumber(), text)
	}
	if progress.GetActivity() != "" {
		text += " (" + progress.GetActivity() + ")"
	}
	return textutil.Sanitize(text)
}
