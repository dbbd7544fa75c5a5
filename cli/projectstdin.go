package cli

import (
	"context"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// composeStreams returns the defaults of "docker compose exec" and "run" for the flags --stdin and
// --tty: redirected input is passed on, and a terminal is used unless -T is given.
func (s *session) composeStreams(c *cli.Context) (stdin, tty bool) {
	terminal := s.inTTY && s.outTTY
	stdin, tty = terminal || s.stdinRedirected(), terminal
	if c.IsSet("stdin") {
		stdin = c.Bool("stdin")
		tty = tty && stdin
	}
	if c.IsSet("tty") {
		tty = c.Bool("tty")
	}
	return stdin, tty && !c.Bool("no-tty")
}

// stdinRedirected reports whether standard input is a pipe, a socket or a file.
func (s *session) stdinRedirected() bool {
	info, err := s.stdin.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice == 0
}

// composeExec applies the defaults of "docker compose exec" if name is a service of a project.
// Other targets, and a Pod that is named without -T, keep the defaults of kubectl.
func (s *session) composeExec(c *cli.Context, cluster *cluster, name string, start *skeinv1.ExecStart) {
	stdin, tty := s.composeStreams(c)
	if stdin == start.GetStdin() && tty == start.GetTty() || !cluster.isProject(c.Context) {
		return
	}
	ref, _ := cluster.containerRef(c.Context, cluster.namespace, name)
	if kindOf(ref.GetKind()).name == "Pod" && !c.Bool("no-tty") {
		return
	}
	if object, _, err := cluster.read(c.Context, ref); err == nil && field(object, "metadata", "labels", compose.PartOf) == cluster.namespace {
		start.Stdin, start.Tty = stdin, tty
	}
}

// containerRef is like podRef, and also finds a service that runs in the Pod of another one, as with
// network_mode: service:NAME. For such a service it also returns its container.
func (t *cluster) containerRef(ctx context.Context, namespace, name string) (ref *skeinv1.ObjectRef, container string) {
	ref = t.podRef(ctx, namespace, name)
	if ref.GetKind() != "pod" || strings.Contains(name, "/") || !t.lacks(ctx, ref) {
		return ref, ""
	}
	scoped, service := *t, compose.Namespace(name)
	scoped.namespace = namespace
	list, _ := listAs[map[string]any](ctx, &scoped, "deployments", ofProject(namespace)) // the caller reports that nothing was found
	for _, fields := range list {
		containers, _ := field(fields, "spec", "template", "spec", "containers").([]any)
		if slices.ContainsFunc(containers, func(c any) bool { return field(c, "name") == service }) {
			return &skeinv1.ObjectRef{Kind: "deployment", Namespace: namespace, Name: compose.Object{Fields: fields}.Named()}, service
		}
	}
	return ref, ""
}
