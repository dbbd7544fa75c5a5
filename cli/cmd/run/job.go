package run

import (
	"fmt"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"
	batchv1 "k8s.io/api/batch/v1"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/job"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// newJob builds a Job without retries from the run flags.
func newJob(s *cmdutil.Session, c *cli.Context, volumes []spec.MountedVolume) (*batchv1.Job, error) {
	main, err := runContainer(s, c)
	if err != nil {
		return nil, err
	}
	meta, err := runMeta(c)
	if err != nil {
		return nil, err
	}

	mounted := spec.Mount(&main, volumes)
	job := spec.NewJob(meta, main, mounted)
	job.Spec.BackoffLimit = new(int32(0))
	return job, nil
}

func jobManifest(s *cmdutil.Session, c *cli.Context, volumes []spec.MountedVolume) ([]byte, error) {
	job, err := newJob(s, c, volumes)
	if err != nil {
		return nil, err
	}
	return spec.Marshal(job)
}

// runOnce runs a Job, streams its output and returns its exit code.
func runOnce(s *cmdutil.Session, c *cli.Context) error {
	if c.Int("replicas") != 1 || c.Bool("stdin") || c.Bool("tty") {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "--once cannot be used with --replicas, -i or -t; use -it without --once for an interactive Pod")
	}
	if c.Bool("rm") && c.Bool("no-wait") {
		return clierr.Usage("set ttlSecondsAfterFinished in a Job manifest", "--rm cannot be used with --no-wait, because it deletes the Job after it finishes")
	}
	volumes, err := runVolumes(c)
	if err != nil {
		return err
	}
	document, err := jobManifest(s, c, volumes)
	if err != nil {
		return err
	}
	if format := c.String("output"); format != "" && (format != "name" || !c.Bool("no-wait") && !c.Bool("dry-run")) {
		return printWithClaims(s, c, volumes, document, format)
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	if document, err = withClaims(s, c, cluster, volumes, document); err != nil {
		return err
	}
	wait, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}
	name := c.Args().First()
	resp, err := cluster.Apply(c.Context, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "run " + name, Namespace: cluster.Namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
	if connect.CodeOf(err) == connect.CodeAlreadyExists {
		f := clierr.From(err)
		f.Hint = fmt.Sprintf(`run "skein delete job/%s" first, or choose another name; --rm deletes a Job when it finishes`, name)
		return f
	}
	if err != nil {
		return err
	}
	s.Warn(resp.GetWarnings())
	if c.Bool("dry-run") || c.Bool("no-wait") {
		note := ""
		if c.Bool("dry-run") {
			note = " (dry run)"
		}
		for _, applied := range resp.GetApplied() {
			s.PrintResult(c, applied.GetObject(), applied.GetAction()+note)
		}
		return nil
	}
	ref := &skeinv1.ObjectRef{Kind: "job", Namespace: cluster.Namespace, Name: name}
	result, err := job.Follow(c.Context, s, wait, ref, resp.GetApplied())
	deleted := c.Bool("rm") && job.Remove(c.Context, s, cluster, ref)
	switch {
	case err == nil:
		return job.ReportResult(s, job.ReportOptions{Quiet: c.Bool("quiet"), Removed: c.Bool("rm")}, ref, result)
	case deleted:
		return removedJobError(ref, err)
	}
	return err
}

// removedJobError returns the error for a Job that --rm deleted before it finished. err is the
// error that ended the wait. Its message assumes that the Job is still running, so it is adjusted.
func removedJobError(ref *skeinv1.ObjectRef, err error) error {
	f := *clierr.From(err)
	if f.Code == clierr.ExitCanceled {
		return &clierr.Failure{Message: "stopped waiting for " + resource.FormatRef(ref) + "; the Job was stopped and deleted because of --rm", Code: f.Code}
	}
	f.Message, _, _ = strings.Cut(f.Message, "; the change was accepted")
	f.Message += "; the Job was stopped and deleted because of --rm"
	f.Hint = ""
	if f.Code == clierr.ExitNotConverged {
		f.Hint = "use --timeout to give the Job more time to start, or omit --rm to keep the Job for debugging"
	}
	return &f
}
