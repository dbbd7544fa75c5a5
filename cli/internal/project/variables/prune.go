package variables

import (
	"bytes"
	"context"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/options"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// envUsers lists the kinds whose objects can name a Secret with private values. A release is not
// among them, because it has its own copies of the project's Secrets.
var envUsers = []string{
	"revisions", "deployments", "daemonsets", "statefulsets", "replicasets", "replicationcontrollers", "cronjobs", "jobs", "pods",
}

// envSecretGrace is the age below which an unused Secret is kept. Another apply may have created it
// for a service that still waits for its dependencies.
const envSecretGrace = time.Hour

// Prune deletes the Secrets with private values, and the versions of files, that neither the
// manifest nor any object in the namespace names. A failure only postpones that to the next apply.
func Prune(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest) {
	unused, err := unusedEnvSecrets(ctx, cluster, m, opt.Session.Now())
	if len(unused) > 0 {
		_, err = cluster.Delete(client.Idempotent(ctx), &skeinv1.DeleteRequest{Objects: unused, Namespace: cluster.Namespace, GraceSeconds: -1, IgnoreNotFound: true})
	}
	if err != nil && connect.CodeOf(err) != connect.CodePermissionDenied && ctx.Err() == nil {
		opt.Session.Warn([]string{"cannot delete the Secrets with earlier values of variables: " + clierr.From(err).Message})
	}
}

func unusedEnvSecrets(ctx context.Context, cluster *client.Cluster, m *manifest.Manifest, now time.Time) ([]*skeinv1.ObjectRef, error) {
	secrets, err := listEnvSecrets(ctx, cluster, compose.EnvValues)
	if err != nil {
		return nil, err
	}
	var unused []*skeinv1.ObjectRef
	add := func(kind, name string, created time.Time) {
		if now.Sub(created) > envSecretGrace {
			unused = append(unused, &skeinv1.ObjectRef{Kind: kind, Namespace: cluster.Namespace, Name: name})
		}
	}
	for _, secret := range secrets {
		add("secret", secret.Metadata.Name, secret.Metadata.CreationTimestamp)
	}
	for _, version := range m.Project.UnmountedVersions {
		add(version.Kind, version.Name, version.Created)
	}

	// A name ends with a hash, so any occurrence in a document is a reference.
	keepNamedIn := func(document []byte) {
		unused = slices.DeleteFunc(unused, func(ref *skeinv1.ObjectRef) bool { return bytes.Contains(document, []byte(ref.GetName())) })
	}
	keepNamedIn(m.Data)
	for _, kind := range envUsers {
		if len(unused) == 0 {
			break
		}
		resp, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: kind, Namespace: cluster.Namespace, Format: skeinv1.Format_FORMAT_JSON})
		if err != nil {
			return nil, err
		}
		keepNamedIn(resp.GetDocument())
	}
	return unused, nil
}
