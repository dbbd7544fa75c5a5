package run

import (
	"fmt"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/job"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// jobManifest describes a Job that runs once, by the flags of run.
func jobManifest(s *cmdutil.Session, c *cli.Context, volumes []spec.MountedVolume) ([]byte, error) {
	main, err := runContainer(s, c)
	if err != nil {
		return nil, err
	}
	labels, err := labelsOfRun(c)
	if err != nil {
		return nil, err
	}
	return spec.NewJob(c, main, main.Mount(volumes), labels, new(int))
}

// runOnce runs a Job, shows what it writes, and ends with its exit code.
func runOnce(s *cmdutil.Session, c *cli.Context) error {
	if c.Int("replicas") != 1 || c.Bool("stdin") || c.Bool("tty") {
		return clierr.Usage("usage: "+clierr.UsageLine(c.Command), "--once runs one Pod to its end, without input; -it runs one at this terminal")
	}
	if c.Bool("rm") && c.Bool("no-wait") {
		return clierr.Usage("set ttlSecondsAfterFinished in a manifest of kind Job", "--rm deletes the Job when it has ended, and --no-wait does not wait for that")
	}
	volumes, err := volumesOfRun(c)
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
	answer, err := cluster.Apply(c.Context, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "run " + name, Namespace: cluster.Namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
	if connect.CodeOf(err) == connect.CodeAlreadyExists {
		f := clierr.From(err)
		f.Hint = fmt.Sprintf("run it anew: \"skein delete job/%s\" first, or give it another name; --rm deletes it when it has ended", name)
		return f
	}
	if err != nil {
		return err
	}
	s.Warn(answer.GetWarnings())
	if c.Bool("dry-run") || c.Bool("no-wait") {
		note := ""
		if c.Bool("dry-run") {
			note = " (dry run)"
		}
		for _, applied := range answer.GetApplied() {
			s.PrintResult(c, applied.GetObject(), applied.GetAction()+note)
		}
		return nil
	}
	ref := &skeinv1.ObjectRef{Kind: "job", Namespace: cluster.Namespace, Name: name}
	ended, err := job.Follow(s, c, wait, ref, answer.GetApplied())
	deleted := c.Bool("rm") && job.Remove(c.Context, s, cluster, ref)
	switch {
	case err == nil:
		return job.ReportResult(s, c, ref, ended)
	case deleted:
		return givenUp(ref, err)
	}
	return err
}

// givenUp tells of a Job that --rm has deleted before its end. err is why nobody waits for it any more,
// and speaks of it as if it went on.
func givenUp(ref *skeinv1.ObjectRef, err error) error {
	f := *clierr.From(err)
	if f.Code == clierr.ExitCanceled {
		return &clierr.Failure{Message: "no longer waiting for " + resource.FormatRef(ref) + "; it is stopped and deleted, as --rm asks", Code: f.Code}
	}
	for _, untrue := range []string{"; it stays accepted", "; the change stays accepted"} {
		f.Message, _, _ = strings.Cut(f.Message, untrue)
	}
	f.Message += "; the Job is stopped and deleted, as --rm asks"
	if f.Hint = ""; f.Code == clierr.ExitNotConverged {
		f.Hint = "give it longer to start with --timeout, or keep it for a look: leave out --rm"
	}
	return &f
}
