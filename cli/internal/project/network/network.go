// Package network checks and stores the ProjectNetwork of a Compose project.
package network

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/project/options"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/project/composenet"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// changed returns the project's network, or nil if an apply leaves it as it is.
func changed(m *manifest.Manifest) *compose.ProjectNetwork {
	if n := m.Project.Network; n != nil && n.Changed {
		return n
	}
	return nil
}

// Store stores the network of a converted project, if it has changed. It must precede the project's Pods, and
// the deletion of its NetworkPolicies. It returns the results that are worth printing.
func Store(ctx context.Context, opt *options.Options, cluster *client.Cluster, m *manifest.Manifest) ([]*skeinv1.Applied, error) {
	n := changed(m)
	if n == nil {
		return nil, nil
	}
	if err := deleteSealed(ctx, cluster, m.Project); err != nil {
		return nil, err
	}

	results, err := send(ctx, cluster, m, &skeinv1.ApplyRequest{})
	if err == nil && n.Isolates {
		fmt.Fprintln(opt.Session.Stderr, "note:", textutil.Sanitize("project "+m.Project.Project+" now accepts "+isolatedText))
	}
	return results, err
}

const isolatedText = "connections from other projects only on shared networks and published ports"

// DryRun validates a change of the project's network, and returns its results with their differences.
func DryRun(ctx context.Context, cluster *client.Cluster, m *manifest.Manifest) ([]*skeinv1.Applied, error) {
	if changed(m) == nil {
		return nil, nil
	}

	results, err := send(ctx, cluster, m, &skeinv1.ApplyRequest{DryRun: true, Diff: true})
	return slices.DeleteFunc(results, isNamespace), err
}

// PrintPlan describes the changes of a project's network that its objects do not show.
func PrintPlan(opt *options.Options, m *manifest.Manifest) {
	if n := changed(m); n != nil && n.Isolates {
		fmt.Fprintln(opt.Session.Stderr, "note:", textutil.Sanitize("project "+m.Project.Project+" would accept "+isolatedText))
	}
}

func isNamespace(a *skeinv1.Applied) bool { return a.GetObject().GetKind() == "namespace" }

// send applies the ProjectNetwork, together with the Namespace of a new project. A new project's results
// omit the ProjectNetwork, which is no news.
func send(ctx context.Context, cluster *client.Cluster, m *manifest.Manifest, base *skeinv1.ApplyRequest) ([]*skeinv1.Applied, error) {
	n := m.Project.Network
	text, err := json.Marshal(map[string]any{
		"apiVersion": "skein.dev/v1", "kind": composenet.ProjectKind, "spec": n.Spec,
		"metadata": map[string]any{"name": composenet.ProjectName, "namespace": m.Project.Project},
	})
	if err != nil {
		return nil, err
	}

	var documents []compose.Document
	if n.New {
		documents = append(documents, m.Documents[0])
	}
	name := strings.ToLower(composenet.ProjectKind) + "/" + composenet.ProjectName
	part := manifest.FromDocuments(m.Project, append(documents, compose.Document{Text: append(text, '\n'), At: n.At, Object: name}))

	request := manifest.NewRequest(part, base)
	request.Namespace = m.Project.Project
	request.MoreFollows = true
	request.Force = true // the spec includes the stored values that must stay
	resp, err := cluster.Apply(client.Idempotent(ctx), request)
	if err != nil {
		return nil, part.Locate(err)
	}

	return slices.DeleteFunc(resp.GetApplied(), func(a *skeinv1.Applied) bool {
		isImplied := n.New && !isNamespace(a)
		return a.GetAction() == "unchanged" || isImplied
	}), nil
}

// deleteSealed deletes the Services whose ports the isolation would open.
func deleteSealed(ctx context.Context, cluster *client.Cluster, project *compose.Manifest) error {
	if !project.Network.Isolates || len(project.Network.SealedServices) == 0 {
		return nil
	}

	request := &skeinv1.DeleteRequest{Namespace: project.Project, GraceSeconds: -1, IgnoreNotFound: true}
	for _, name := range project.Network.SealedServices {
		request.Objects = append(request.Objects, &skeinv1.ObjectRef{Kind: "services", Namespace: project.Project, Name: name})
	}
	_, err := cluster.Delete(client.Idempotent(ctx), request)
	return err
}
