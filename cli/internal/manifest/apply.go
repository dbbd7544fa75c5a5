package manifest

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/listing"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/site"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ApplyOptions holds the flags that control how results are printed and awaited.
type ApplyOptions struct {
	Wait         wait.Options
	Format       string // the value of -o
	WarnSurvival bool   // warn about objects that would not survive the loss of a node
}

// ParseApplyOptions reads the flags of a command.
func ParseApplyOptions(c *cli.Context) ApplyOptions {
	return ApplyOptions{Wait: wait.ParseOptions(c), Format: c.String("output"), WarnSurvival: c.Command.Name == "apply"}
}

// Apply sends a manifest, prints the results and waits for the objects.
func Apply(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, manifest *Manifest, request *skeinv1.ApplyRequest) error {
	return ApplyWith(c.Context, s, ParseApplyOptions(c), cluster, manifest, request)
}

// ApplyWith is like Apply, but takes parsed flags.
func ApplyWith(ctx context.Context, s *cmdutil.Session, opt ApplyOptions, cluster *client.Cluster, manifest *Manifest, request *skeinv1.ApplyRequest) error {
	wait, err := opt.Wait.NewWaiter(s, cluster)
	if err != nil {
		return err
	}
	response, err := cluster.Apply(ctx, request)
	if err != nil {
		return manifest.Locate(err)
	}
	WarnOnce(s, manifest, response.GetWarnings())
	if len(response.GetDocument()) > 0 {
		_, err := s.Stdout.Write(response.GetDocument())
		return err
	}
	if len(response.GetApplied()) == 0 && len(response.GetWarnings()) > 0 && opt.Format == "" {
		fmt.Fprintln(s.Stdout, "nothing to do")
	}
	note := ""
	if request.GetDryRun() {
		note = " (dry run)"
	}
	for _, applied := range response.GetApplied() {
		if manifest.Warned[resource.FormatRef(applied.GetObject())] && applied.GetAction() == "unchanged" {
			continue
		}
		if applied.GetAction() != "pruned" || opt.Format == "" {
			s.PrintResultAs(opt.Format, applied.GetObject(), applied.GetAction()+note)
		}
	}
	if request.GetDryRun() {
		for _, text := range response.GetNotes() {
			if !opt.Wait.Quiet {
				fmt.Fprintf(s.Stderr, "note: %s\n", textutil.Sanitize(text))
			}
		}
		return nil
	}
	return manifest.Finish(ctx, s, opt, wait, response.GetApplied())
}

// Finish prints the applied objects in the requested format, waits for them, and announces their sites.
func (m *Manifest) Finish(ctx context.Context, s *cmdutil.Session, opt ApplyOptions, wait *wait.Waiter, results []*skeinv1.Applied) error {
	var present, pruned []*skeinv1.Applied
	for _, applied := range results {
		if applied.GetAction() == "pruned" {
			pruned = append(pruned, applied)
		} else {
			present = append(present, applied)
		}
	}

	err := clierr.Join([]error{listing.PrintChangedAs(ctx, s, wait.Cluster, opt.Format), wait.All(ctx, present, false), wait.All(ctx, pruned, true)})
	if err != nil {
		return err
	}

	site.Announce(ctx, wait, present)
	if opt.WarnSurvival && !wait.Disabled && !opt.Wait.Quiet {
		m.awaited = present
	}
	if m.Project == nil { // a project's apply goes on to record its release
		m.WarnSurvival(ctx, s, wait.Cluster)
	}
	return nil
}

// WarnOnce prints the server's warnings, except those already printed for another part of the same
// project.
func WarnOnce(s *cmdutil.Session, m *Manifest, warnings []string) {
	for _, text := range m.LocateAll(warnings) {
		if m.Warned[text] {
			continue
		}
		if m.Warned != nil {
			m.Warned[text] = true
		}
		s.Warn([]string{text})
	}
}

// DeleteError returns an error for each object that could not be deleted. A rejected object is
// reported as a failure, not as a usage error.
func DeleteError(response *skeinv1.DeleteResponse, manifest *Manifest) []error {
	var failures []error
	for _, failure := range response.GetFailures() {
		f := &clierr.Failure{Message: failure.GetMessage(), Hint: failure.GetInfo().GetHint(), Code: int(failure.GetInfo().GetExitCode())}
		if manifest != nil {
			f.Message = manifest.LocateText(f.Message)
		}
		if f.Code == 0 || f.Code == clierr.ExitUsage {
			f.Code = clierr.ExitFailed
		}
		failures = append(failures, f)
	}
	return failures
}
