package describe

import (
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/site"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewExplainCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "explain",
		Category:  cmdutil.GroupInspect,
		Usage:     "explain the state of an object or URL, or document a kind's fields",
		ArgsUsage: "KIND/NAME… | URL… | ADDRESS | KIND[.FIELD…]",
		UsageText: `skein explain pod/web-1            placement, delays, restarts and moves
skein explain deploy/web           why a rollout stalled or was rolled back
skein explain svc/web              why a Service does not respond
skein explain https://example.com  why a site does not work
skein explain ingress/web          the same for each host of an Ingress
skein explain pvc/data             why it is unbound, or where replicas are
skein explain node/n2              why it is not ready or gets no Pods
skein explain 250.17.3.9           which IPv6 visitor is behind it
skein explain deploy/web -o json   machine-readable output
skein explain pod.spec.containers  field documentation and support`,
		Description: "Covers Pods, workloads, Services, claims, autoscalers, nodes and custom objects, with the " +
			"newest finding first. Findings remain available for hours, even after a leader change. If a " +
			"Pod was lost with its node, the command explains the Pod that replaced it.\n\n" +
			"For a URL, the command checks DNS, the router, the Ingress, the Service and the " +
			"certificate, and sends a GET request from this computer.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT` for an object: json"},
			&cli.BoolFlag{Name: "recursive", Usage: "for a kind, list the names of all nested fields"},
		},
		Action: s.Action(runExplain),
	}
}

func runExplain(s *cmdutil.Session, c *cli.Context) error {
	if !c.Args().Present() {
		return clierr.MissingArg(c, "a kind and a name")
	}
	asJSON := c.String("output") == "json"
	if c.String("output") != "" && !asJSON {
		return clierr.Usage("", "unsupported output format %q: use json", c.String("output"))
	}
	if strings.Contains(c.Args().First(), "://") {
		return explainURLs(s, c)
	}
	if addr, err := netip.ParseAddr(c.Args().First()); err == nil && c.NArg() == 1 {
		return explainVisitor(s, c, addr)
	}
	if arg := c.Args().First(); looksLikeHost(arg) && !startsWithCustomKind(s, c, arg) {
		kind, _, _ := strings.Cut(arg, ".")
		return clierr.Usage(fmt.Sprintf(`to check a site, run "skein explain https://%s"`, arg), "unknown kind %q", kind)
	}
	cluster, err := target.ConnectFor(s, c, c.Args().Slice())
	if err != nil {
		return err
	}
	refs, err := resource.ParseRefs(c.Args().Slice(), cluster.Namespace)
	if err != nil {
		return err
	}
	if kind, _, fields := strings.Cut(refs[0].GetKind(), "."); len(refs) == 1 && refs[0].GetName() == "" && (fields || len(resource.ResolveKind(c.Context, cluster, kind).Names) > 1) {
		resp, err := cluster.ExplainFields(c.Context, &skeinv1.ExplainFieldsRequest{Path: c.Args().First(), Recursive: c.Bool("recursive")})
		if err == nil {
			s.PrintText(resp)
		}
		return err
	}
	var failures []error
	for i, ref := range refs {
		if ref.GetName() == "" {
			return resource.MissingNameError(cluster, c, ref.GetKind())
		}
		if resource.LookupKind(ref.GetKind()).Name == "Ingress" {
			req := &skeinv1.CheckSitesRequest{Ingresses: []*skeinv1.ObjectRef{ref}}
			failures = append(failures, explainSite(s, c, i, "ingress/"+ref.GetName(), req))
			continue
		}
		resp, err := cluster.Explain(c.Context, &skeinv1.ExplainRequest{Object: ref, Json: asJSON})
		if err != nil {
			failures = append(failures, err)
			continue
		}
		if asJSON {
			s.WarnStale(resp.GetAgeMs(), resp.GetNote())
			if _, err := s.Stdout.Write(textutil.EnsureNewline(resp.GetJson())); err != nil {
				return err
			}
			continue
		}
		if i > 0 {
			fmt.Fprintln(s.Stdout)
		}
		resp.Text = s.WithNamespace(ref.GetNamespace(), resp.GetText())
		s.PrintText(resp)
	}
	return clierr.Join(failures)
}

// looksLikeHost reports whether arg is a URL without a scheme, rather than KIND/NAME or the path of
// a field.
func looksLikeHost(arg string) bool {
	host, _, _ := strings.Cut(arg, "/")
	labels := strings.Split(host, ".")
	// A misspelled kind is still followed by a top-level field or an API group.
	afterKind := []string{"spec", "status", "metadata", "data", "apps", "batch", "networking", "v1"}
	return len(labels) > 1 && len(resource.LookupKind(labels[0]).Names) == 1 && !slices.Contains(afterKind, labels[1])
}

// startsWithCustomKind reports whether the first label of arg names a custom kind.
func startsWithCustomKind(s *cmdutil.Session, c *cli.Context, arg string) bool {
	cluster, err := s.Connect(c)
	word, _, _ := strings.Cut(arg, ".")
	return err == nil && word != "" && len(resource.CustomKinds(c.Context, cluster, word)) > 0
}

func explainURLs(s *cmdutil.Session, c *cli.Context) error {
	if _, err := s.Connect(c); err != nil {
		return err
	}
	var failures []error
	for i, arg := range c.Args().Slice() {
		u, err := url.Parse(arg)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" {
			failures = append(failures, clierr.Usage("", "%q: expected a URL such as https://shop.example.com/path", arg))
			continue
		}
		u.User = nil // drop credentials: the probe does not verify the server's certificate
		failures = append(failures, explainSite(s, c, i, u.String(), &skeinv1.CheckSitesRequest{Url: u.String()}))
	}
	return clierr.Join(failures)
}

// explainSite prints the explanation for the argument at index i.
func explainSite(s *cmdutil.Session, c *cli.Context, i int, object string, req *skeinv1.CheckSitesRequest) error {
	e, err := site.Explain(c.Context, s, object, req)
	if err != nil {
		return err
	}
	if c.String("output") == "json" {
		document, err := e.JSON()
		if err == nil {
			_, err = s.Stdout.Write(textutil.EnsureNewline(document))
		}
		return err
	}
	if i > 0 {
		fmt.Fprintln(s.Stdout)
	}
	s.PrintText(&skeinv1.TextResponse{Text: e.String()})
	return nil
}
