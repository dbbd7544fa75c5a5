package exec

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// NewDebugCommand returns the command that runs an ephemeral container in a Pod.
func NewDebugCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "debug",
		Category:  cmdutil.GroupContainers,
		Usage:     "run a shell from another image in a running Pod",
		ArgsUsage: "[-it] POD [--image IMAGE] [--target CONTAINER] [-- COMMAND [ARG…]]",
		UsageText: `skein debug web                                  a shell in one of its Pods
skein debug web -u 1000:1000 -- ls /proc/1/root  list files as the app's user
skein debug web-1 --image nicolaka/netshoot -- ss -ltnp`,
		Description: "Adds an ephemeral container that shares the Pod's network and the target's processes, for images " +
			"without a shell. Without a command, -i is implied, and so is -t on a terminal. Exits with the container's exit code.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "stdin", Aliases: []string{"i", "interactive"}, Usage: "pass standard input to the container"},
			&cli.BoolFlag{Name: "tty", Aliases: []string{"t"}, Usage: "allocate a terminal"},
			&cli.StringFlag{Name: "image", Value: "busybox:stable", Usage: "run `IMAGE`"},
			&cli.StringFlag{Name: "target", Usage: "share the processes of `CONTAINER` (default: the Compose service's, or else the first)"},
			&cli.StringFlag{Name: "container", Aliases: []string{"c"}, Usage: "`NAME` of the new container (default: generated)"},
			&cli.StringSliceFlag{Name: "env", Aliases: []string{"e"}, Usage: "set an environment variable as `NAME=VALUE`, or NAME to pass its value from your shell; may be repeated"},
			&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "run as `UID[:GID]` (default: as in the target's security context)"},
			&cli.StringSliceFlag{Name: "cap-add", Usage: "add a `CAPABILITY` that the namespace allows, such as SYS_PTRACE; may be repeated"},
			&cli.StringFlag{Name: "timeout", Value: cmdutil.DefaultWait, Usage: "stop waiting for the container to start after `DURATION`; 0 waits forever"},
		},
		Action: s.Action(runDebug),
	}
}

func runDebug(s *cmdutil.Session, c *cli.Context) error {
	req, err := debugRequest(s, c)
	if err != nil {
		return err
	}
	timeout, err := cmdutil.ParseDuration("--timeout", c.String("timeout"))
	if err != nil {
		return err
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	name := c.Args().First()
	target.EnterProject(s, c, cluster, name)
	ref, service := live.ContainerRef(c.Context, cluster, cluster.Namespace, name)
	req.Pod = ref
	req.Target = cmp.Or(req.GetTarget(), service)
	added, err := cluster.Debug(c.Context, req)
	if err != nil {
		return target.SuggestName(s, c, cluster, err, name)
	}
	s.Warn(added.GetWarnings())
	fmt.Fprintf(s.Stderr, "added container %s to pod/%s\n", textutil.Sanitize(added.GetContainer()), textutil.Sanitize(added.GetPod().GetName()))
	if err := awaitStart(s, c, cluster, added, cmp.Or(timeout, cmdutil.NoTimeout)); err != nil {
		return err
	}
	return Attach(c.Context, s, cluster, &skeinv1.AttachStart{Pod: added.GetPod(), Container: added.GetContainer(), Stdin: req.GetStdin(), Replay: true}, req.GetTty())
}

// debugRequest returns the request that the arguments describe, without its Pod.
func debugRequest(s *cmdutil.Session, c *cli.Context) (*skeinv1.DebugRequest, error) {
	switch {
	case !c.Args().Present():
		return nil, clierr.MissingArg(c, "a Pod")
	case c.NArg() > 1:
		return nil, clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	shell := len(s.Trailing) == 0
	req := &skeinv1.DebugRequest{
		Container: c.String("container"), Image: c.String("image"), Target: c.String("target"), Command: s.Trailing, Capabilities: c.StringSlice("cap-add"),
		Stdin: c.Bool("stdin") || shell && !c.IsSet("stdin"), Tty: c.Bool("tty") || shell && s.InTTY && !c.IsSet("tty"),
	}
	if req.GetTty() && req.GetStdin() && !s.InTTY {
		fmt.Fprintln(s.Stderr, "warning: standard input is not a terminal; continuing without a TTY")
		req.Tty = false
	}
	variables, err := spec.ParseEnv(c.StringSlice("env"))
	if err != nil {
		return nil, err
	}
	for _, v := range variables {
		req.Env = append(req.Env, v.Name+"="+v.Value)
	}
	if !c.IsSet("user") {
		return req, nil
	}
	ids := []**int64{&req.User, &req.Group}
	for i, text := range strings.SplitN(c.String("user"), ":", len(ids)) {
		id, err := strconv.ParseUint(text, 10, 31)
		if err != nil {
			return nil, clierr.Usage("", "--user %q: expected a numeric UID or UID:GID", c.String("user"))
		}
		*ids[i] = new(int64(id))
	}
	return req, nil
}

// startPollInterval is how often awaitStart reads the Pod.
const startPollInterval = 200 * time.Millisecond

// awaitStart waits until an ephemeral container has started, and prints why it has not.
func awaitStart(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, added *skeinv1.DebugResponse, timeout time.Duration) error {
	name := added.GetContainer()
	printed := ""
	fail := func(format string, args ...any) error {
		return &clierr.Failure{
			Message: textutil.Sanitize("container " + name + " " + fmt.Sprintf(format, args...)), Code: clierr.ExitFailed,
			Hint: textutil.Sanitize(`for details, run "skein describe pod/` + added.GetPod().GetName() + " -n " + added.GetPod().GetNamespace() + `"`),
		}
	}
	for deadline := time.After(timeout); ; {
		pod, _, err := resource.Read(c.Context, cluster, added.GetPod())
		if err != nil {
			return err
		}
		status := ephemeralStatus(pod, name)
		text := func(path ...string) string { value, _ := output.Field(status, path...).(string); return value }
		reason, message := text("state", "waiting", "reason"), text("state", "waiting", "message")
		switch phase := output.Field(pod, "status", "phase"); {
		case text("containerID") != "":
			return nil
		case text("state", "terminated", "reason") != "":
			return fail("failed to start: %s", text("state", "terminated", "message"))
		case reason == "ImagePullBackOff", reason == "InvalidImageName", reason == "ErrImageNeverPull", reason == "CreateContainerConfigError":
			return fail("cannot start: %s", message)
		case phase == "Succeeded", phase == "Failed":
			return fail("did not start before the Pod ended")
		case message != "" && message != printed:
			printed = message
			fmt.Fprintln(s.Stderr, "waiting: "+textutil.Sanitize(message))
		}
		select {
		case <-c.Context.Done():
			return c.Context.Err()
		case <-deadline:
			return fail("did not start within %s", timeout)
		case <-time.After(startPollInterval):
		}
	}
}

// ephemeralStatus returns the status of the named ephemeral container, or nil.
func ephemeralStatus(pod map[string]any, name string) any {
	statuses, _ := output.Field(pod, "status", "ephemeralContainerStatuses").([]any)
	for _, status := range statuses {
		if output.Field(status, "name") == name {
			return status
		}
	}
	return nil
}
