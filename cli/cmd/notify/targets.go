package notify

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// maxFile is above the server's limits, which give better messages.
const maxFile = 1 << 20

// readSetting returns the contents of a file without the final newline. The path "-" means standard
// input, and the empty path yields the empty string.
func readSetting(s *cmdutil.Session, path string) (string, error) {
	if path == "" {
		return "", nil
	}
	f := s.Stdin
	if path != "-" {
		var err error
		if f, err = os.Open(path); err != nil {
			return "", clierr.Unreadable(err)
		}
		defer f.Close()
	}
	data, err := io.ReadAll(io.LimitReader(f, maxFile))
	if err != nil {
		return "", clierr.Unreadable(err)
	}
	if len(data) == 0 {
		return "", clierr.Usage("", "%s is empty", f.Name())
	}
	return strings.TrimRight(string(data), "\r\n"), nil
}

func addTarget(s *cmdutil.Session, c *cli.Context) error {
	switch {
	case c.NArg() < 2:
		return clierr.MissingArg(c, "a type and a URL")
	case c.NArg() > 2:
		return clierr.UnexpectedArg(c, c.Args().Get(2))
	}
	after, err := cmdutil.ParseDuration("--after", c.String("after"))
	if err != nil {
		return err
	}
	req := &skeinv1.AddNotificationTargetRequest{
		Name: cmp.Or(c.String("name"), c.Args().First()), Type: c.Args().First(), Url: c.Args().Get(1), Label: c.String("label"),
		From: c.String("from"), To: cmdutil.SplitList(c.StringSlice("to")), Replace: c.Bool("replace"),
	}
	if c.IsSet("after") {
		if req.GetType() == "heartbeat" {
			return clierr.Usage("", "--after does not apply to a heartbeat")
		}
		req.AfterSeconds = max(1, int64(after/time.Second))
	}
	if req.GetUrl() == "-" {
		if req.Url, err = readSetting(s, "-"); err != nil {
			return err
		}
	}
	if req.Password, err = readSetting(s, c.String("password-file")); err != nil {
		return err
	}
	if req.CaPem, err = readSetting(s, c.String("ca-file")); err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	out, err := cluster.AddNotificationTarget(c.Context, req)
	if err != nil {
		return err
	}
	action := "added"
	if out.GetReplaced() {
		action = "replaced"
	}
	fmt.Fprintf(s.Text(), "notification target %s %s\n", req.GetName(), action)
	fmt.Fprintln(s.Stderr, s.Qualify(fmt.Sprintf(`hint: run "skein notify test %s" to send a test message`, req.GetName())))
	return nil
}

func testTargets(s *cmdutil.Session, c *cli.Context) error {
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	names := c.Args().Slice()
	if len(names) == 0 {
		all, err := cluster.ListNotifications(c.Context, &skeinv1.ListNotificationsRequest{})
		if err != nil {
			return err
		}
		for _, t := range all.GetTargets() {
			names = append(names, t.GetName())
		}
	}
	if len(names) == 0 {
		return clierr.Failed(`add one with "skein notify add"`, "there are no notification targets")
	}
	return forEach(s, names, "accepted the test message", func(name string) error {
		_, err := cluster.TestNotificationTarget(c.Context, &skeinv1.TestNotificationTargetRequest{Name: name})
		return err
	})
}

func resumeTargets(s *cmdutil.Session, c *cli.Context) error {
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	names := c.Args().Slice()
	if len(names) == 0 {
		all, err := cluster.ListNotifications(c.Context, &skeinv1.ListNotificationsRequest{})
		if err != nil {
			return err
		}
		for _, t := range all.GetTargets() {
			if t.GetPaused() {
				names = append(names, t.GetName())
			}
		}
	}
	if len(names) == 0 {
		fmt.Fprintln(s.Stderr, "no notification target is paused")
	}
	return forEach(s, names, "is active", func(name string) error {
		_, err := cluster.ResumeNotificationTarget(c.Context, &skeinv1.ResumeNotificationTargetRequest{Name: name})
		return err
	})
}

func removeTargets(s *cmdutil.Session, c *cli.Context) error {
	if !c.Args().Present() {
		return clierr.MissingArg(c, "a target name")
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	return forEach(s, c.Args().Slice(), "removed", func(name string) error {
		_, err := cluster.RemoveNotificationTarget(c.Context, &skeinv1.RemoveNotificationTargetRequest{Name: name})
		return err
	})
}

// forEach calls do for each target, even after a failure, and prints the results.
func forEach(s *cmdutil.Session, names []string, result string, do func(name string) error) error {
	var failures []error
	for _, name := range names {
		if err := do(name); err != nil {
			failures = append(failures, err)
			continue
		}
		fmt.Fprintf(s.Text(), "notification target %s %s\n", textutil.Sanitize(name), result)
	}
	return clierr.Join(failures)
}
