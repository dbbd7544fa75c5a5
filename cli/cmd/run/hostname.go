package run

import (
	"context"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// lookupTimeout limits the wait for a cluster that printing a manifest does not require.
const lookupTimeout = 3 * time.Second

// hostnameFor returns the host name of a Deployment's Pods, or "" for each Pod's own name. The only
// writer of a volume gets a fixed one, because programs such as RabbitMQ store their data under it.
func hostnameFor(s *cmdutil.Session, c *cli.Context, volumes []spec.MountedVolume) string {
	if strategyFor(volumes) == "" {
		return ""
	}

	// A printed manifest may be applied to an existing Deployment, which a new name would restart.
	if printsManifest(c) {
		if hostname, ok := deployedHostname(s, c); ok {
			return hostname
		}
	}
	return c.Args().First()
}

// deployedHostname returns the host name in the existing Deployment, if that can be read.
func deployedHostname(s *cmdutil.Session, c *cli.Context) (hostname string, ok bool) {
	cluster, err := s.Connect(c)
	if err != nil {
		return "", false
	}

	ctx, cancel := context.WithTimeout(c.Context, lookupTimeout)
	defer cancel()
	ref := &skeinv1.ObjectRef{Kind: "deployment", Namespace: cluster.Namespace, Name: c.Args().First()}
	deployment, _, err := resource.Read(ctx, cluster, ref)
	if err != nil {
		return "", false
	}

	hostname, _ = output.Field(deployment, "spec", "template", "spec", "hostname").(string)
	return hostname, true
}
