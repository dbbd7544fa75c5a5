package completion

import (
	"flag"
	"path"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// workloadNames returns the names of Pods and Deployments.
func (k *completer) workloadNames() []string {
	return append(k.names("pods"), k.names("deployments")...)
}

// names returns the names of the live objects of a kind, or nil if the cluster does not respond in
// time.
func (k *completer) names(kind string) []string {
	cluster := k.cluster()
	if cluster == nil {
		return nil
	}
	resp, err := cluster.Get(k.ctx, &skeinv1.GetRequest{Kind: kind, Namespace: cluster.Namespace, Format: skeinv1.Format_FORMAT_NAME})
	if err != nil {
		return nil
	}
	var found []string
	for line := range strings.Lines(string(resp.GetDocument())) {
		found = append(found, resource.TrimKind(textutil.Sanitize(strings.TrimSpace(line))))
	}
	return found
}

func (k *completer) containers() []string {
	cluster := k.cluster()
	if cluster == nil || len(k.inv.Args) == 0 {
		return nil
	}
	ref := &skeinv1.ObjectRef{Kind: "pod", Namespace: cluster.Namespace, Name: path.Base(k.inv.Args[0])}
	names, _ := resource.ContainerNames(k.ctx, cluster, ref)
	return names
}

func (k *completer) tokens() []string {
	cluster := k.cluster()
	if cluster == nil {
		return nil
	}
	resp, err := cluster.ListTokens(k.ctx, &skeinv1.ListTokensRequest{})
	if err != nil {
		return nil
	}
	var found []string
	for _, row := range resp.GetTable().GetRows() {
		found = append(found, path.Base(row.GetKey()))
	}
	return found
}

// cluster connects using the flags typed so far.
func (k *completer) cluster() *client.Cluster {
	set := flag.NewFlagSet("", flag.ContinueOnError)
	for _, f := range cmdutil.GlobalFlags() {
		if f.Apply(set) != nil {
			return nil
		}
	}
	for _, word := range k.inv.Globals {
		name, value, _ := strings.Cut(strings.TrimPrefix(word, "--"), "=")
		if set.Set(name, value) != nil {
			return nil
		}
	}
	cluster, err := k.session.Connect(cli.NewContext(k.session.App, set, nil))
	if err != nil {
		return nil
	}
	return cluster
}

// customKinds returns the names of the cluster's custom kinds, except those that a built-in kind
// hides.
func (k *completer) customKinds() (words []string) {
	cluster := k.cluster()
	if cluster == nil {
		return nil
	}
	for _, kind := range resource.CustomKinds(k.ctx, cluster, "") {
		for _, name := range kind.Names[1:] {
			words = append(words, textutil.Sanitize(name))
		}
	}
	slices.Sort(words)
	return slices.DeleteFunc(slices.Compact(words), resource.IsBuiltin)
}
