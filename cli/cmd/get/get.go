// Package get implements the get, events, runs and top commands.
package get

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/listing"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "get",
		Category:  cmdutil.GroupInspect,
		Usage:     "list or print objects",
		ArgsUsage: "KIND[,KIND…] [NAME…] | KIND/NAME… | -f FILE",
		UsageText: `skein get pods                     list Pods in the namespace (-A for all)
skein get pods -l app=web -o wide  add node, IP address and more
skein get pod web-1 -o yaml        print one object in full
skein get po,deploy                list several kinds
skein get pods -w                  watch for changes
skein get -f web.yaml              list the objects in a manifest
skein get pods --sort-by .status.startTime -L app
skein get pods -o jsonpath='{.items[*].status.podIP}'
skein get pods -o custom-columns=NAME:.metadata.name,NODE:.spec.nodeName`,
		Description: "The kind \"all\" lists Pods, Services, workloads, Revisions and HorizontalPodAutoscalers.\n\n" +
			"KIND can be singular, plural or abbreviated: " + kindWords() + ".\n\n" +
			"KIND can also be a custom kind or one of its categories; \"skein get crds\" lists them. If " +
			"two kinds have the same name, add the API group, as in clusters.postgresql.cnpg.io.",
		Flags: append(append(cmdutil.ListFlags(), cmdutil.ManifestFlags()...),
			&cli.BoolFlag{Name: "show-managed-fields", Usage: "with -o yaml or json, show who changed each field"},
			&cli.BoolFlag{Name: "ignore-not-found", Usage: "do not fail if an object does not exist"},
			&cli.BoolFlag{Name: "show-kind", Usage: "prefix names with their kind"},
			&cli.StringFlag{Name: "template", Usage: "`TEMPLATE` or template file for -o go-template or jsonpath"},
			&cli.BoolFlag{Name: "watch-only", Usage: "watch for changes without listing existing objects first"},
		),
		Action: s.Action(runGet),
	}
}

func kindWords() string {
	var words []string
	for _, k := range resource.Kinds {
		word := k.Names[1]
		if len(k.Names) > 2 {
			word += " (" + k.Names[2] + ")"
		}
		words = append(words, word)
	}
	return strings.Join(words, ", ")
}

func runGet(s *cmdutil.Session, c *cli.Context) error {
	manifest, err := target.ReadManifests(s, c)
	if err != nil {
		return err
	}
	if manifest == nil && !c.Args().Present() {
		return clierr.MissingArg(c, "a kind")
	}
	cluster, err := target.ConnectFor(s, c, c.Args().Slice())
	if err != nil {
		return err
	}
	requests, err := getRequests(s, c, manifest, cluster)
	if err != nil {
		return err
	}
	if manifest == nil && listsForReader(c, requests) {
		target.NoteProject(s, c, cluster)
	}
	return listing.Run(s, c, cluster, requests)
}

// listsForReader reports whether the command prints a table of all objects of a namespaced kind.
func listsForReader(c *cli.Context, requests []*skeinv1.GetRequest) bool {
	if format := c.String("output"); format != "" && format != "wide" || c.Bool("all-namespaces") || c.Bool("quiet") || c.Bool("no-headers") {
		return false
	}
	return slices.ContainsFunc(requests, func(r *skeinv1.GetRequest) bool {
		return r.GetName() == "" && !resource.LookupKind(r.GetKind()).ClusterScoped
	})
}

func getRequests(s *cmdutil.Session, c *cli.Context, manifest *manifest.Manifest, cluster *client.Cluster) ([]*skeinv1.GetRequest, error) {
	refs, err := target.Refs(s, c, manifest, cluster.Namespace)
	if err != nil {
		return nil, err
	}
	refs = resource.ExpandCategories(c.Context, cluster, refs)
	if c.NArg() == 1 && strings.EqualFold(c.Args().First(), "all") {
		for _, k := range resource.CustomKinds(c.Context, cluster, "all") {
			refs = append(refs, &skeinv1.ObjectRef{Kind: k.Names[0], Namespace: cluster.Namespace})
		}
	}
	var requests []*skeinv1.GetRequest
	for _, ref := range refs {
		if ref.GetName() != "" && (c.Bool("all-namespaces") || c.String("selector") != "") {
			return nil, clierr.Usage("", "a name cannot be used with -A or a selector")
		}
		requests = append(requests, listing.NewRequest(c, ref))
	}
	return requests, nil
}
