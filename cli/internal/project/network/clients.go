package network

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/project/composenet"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// CheckClients refuses to isolate a project that has clients which would lose their access, and prints how
// to admit each. With force, it only warns about them.
func CheckClients(ctx context.Context, opt *options.Options, cluster *client.Cluster, project *compose.Manifest, force bool) error {
	if project.Network == nil || !project.Network.Isolates {
		return nil
	}

	hint := "to isolate the project anyway, run: " + opt.ApplyCommand("--force")
	resp, err := cluster.ListForeignClients(client.Idempotent(ctx), &skeinv1.ListForeignClientsRequest{Namespace: project.Project})
	if err != nil && !force {
		return clierr.Failed(hint, "cannot list the clients of project %s: %s; nothing was changed", project.Project, clierr.From(err).Message)
	}

	clients := slices.DeleteFunc(resp.GetClients(), func(c *skeinv1.ForeignClient) bool {
		return project.Network.Admits(c.GetService(), int(c.GetPort()), c.GetProtocol(), c.GetNetworks())
	})
	for _, c := range clients {
		if force {
			opt.Session.Warn([]string{describe(c) + ", and loses that access"})
		} else {
			fmt.Fprintf(opt.Session.Stderr, "%s\n\n", textutil.Sanitize(describe(c)+". "+remedy(project.Project, c)))
		}
	}
	if force || len(clients) == 0 {
		return nil
	}
	return clierr.Failed("admit the clients as shown above; "+hint,
		"this apply isolates project %s from other projects, which would cut off the clients above; nothing was changed", project.Project)
}

func describe(c *skeinv1.ForeignClient) string {
	return fmt.Sprintf("%s in namespace %s connects to port %d/%s of %s",
		c.GetName(), c.GetNamespace(), c.GetPort(), strings.ToLower(c.GetProtocol()), c.GetService())
}

const networkRemedy = `To admit it, add %[1]q to the networks of %[2]s, keep the others (or "default") in that list, and declare the network:

networks:
  %[1]q: {external: true}`

const policyRemedy = `To admit the Pods of that namespace, apply this manifest:

apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: %[1]s
  namespace: %[2]q
  annotations: {%[3]s: "true"}
spec:
  podSelector: {matchLabels: {app: %[4]q}}
  ingress:
    - from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: %[5]q}}}]
      ports: [{port: %[6]d, protocol: %[7]s}]`

// remedy returns the change that admits a client to the project in a namespace.
func remedy(namespace string, c *skeinv1.ForeignClient) string {
	if networks := c.GetNetworks(); len(networks) > 0 {
		return fmt.Sprintf(networkRemedy, networks[0], c.GetService())
	}

	name := fmt.Sprintf("%s-%s-%d-from-%s", c.GetService(), strings.ToLower(c.GetProtocol()), c.GetPort(), c.GetNamespace())
	return fmt.Sprintf(policyRemedy, name, namespace, composenet.AnnotationAddsToProject, c.GetService(), c.GetNamespace(), c.GetPort(), c.GetProtocol())
}
