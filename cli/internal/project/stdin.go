package project

import (
	"context"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// StreamDefaults returns the values of --stdin and --tty, using the defaults of "docker compose
// exec" and "docker compose run". By default, redirected input is forwarded, and a terminal is
// allocated unless -T is given.
func StreamDefaults(s *cmdutil.Session, c *cli.Context) (stdin, tty bool) {
	terminal := s.InTTY && s.OutTTY
	stdin = terminal || stdinRedirected(s)
	tty = terminal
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
func stdinRedirected(s *cmdutil.Session) bool {
	info, err := s.Stdin.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice == 0
}

// ContainerRef is like PodRef, but also finds a service that runs in another service's Pod, as with
// network_mode: service:NAME. For such a service it also returns the container.
func ContainerRef(ctx context.Context, cluster *client.Cluster, namespace, name string) (ref *skeinv1.ObjectRef, container string) {
	ref = resource.PodRef(ctx, cluster, namespace, name)
	if ref.GetKind() != "pod" || strings.Contains(name, "/") || !resource.IsMissing(ctx, cluster, ref) {
		return ref, ""
	}
	scoped := *cluster
	service := compose.Namespace(name)
	scoped.Namespace = namespace
	list, _ := listAs[map[string]any](ctx, &scoped, "deployments", Selector(namespace)) // on error, the caller reports that the Pod was not found
	for _, fields := range list {
		containers, _ := output.Field(fields, "spec", "template", "spec", "containers").([]any)
		if slices.ContainsFunc(containers, func(c any) bool { return output.Field(c, "name") == service }) {
			return &skeinv1.ObjectRef{Kind: "deployment", Namespace: namespace, Name: compose.Object{Fields: fields}.Name()}, service
		}
	}
	return ref, ""
}
