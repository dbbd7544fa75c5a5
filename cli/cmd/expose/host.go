package expose

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/listing"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/site"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/wait"
	"github.com/skein-dev/skein/internal/network/idn"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// hostOptions holds the flags that configure the Ingress.
type hostOptions struct {
	hosts  []string
	path   string
	issuer string // auto, acme, local or off; empty unless --tls names one
	secret string
	auth   map[string]string // annotations
}

// parseHostOptions parses --host, --path and --tls. It returns nil if --host is not set.
func parseHostOptions(c *cli.Context) (*hostOptions, error) {
	auth, err := parseAuthFlags(c)
	if err != nil {
		return nil, err
	}
	o := &hostOptions{path: cmp.Or(c.String("path"), "/"), auth: auth}
	for _, host := range cmdutil.SplitList(c.StringSlice("host")) {
		if strings.ContainsAny(host, ":/") {
			return nil, clierr.Usage("use a form such as --host shop.example.com --path /api", "--host %q: expected a name without a scheme, port or path", host)
		}
		host, err := idn.ToASCII(host)
		if err != nil {
			return nil, clierr.Usage("", "--host: %v", err)
		}
		if host != "" && !slices.Contains(o.hosts, host) {
			o.hosts = append(o.hosts, host)
		}
	}
	secret, isSecret := strings.CutPrefix(c.String("tls"), "secret/")
	switch {
	case len(o.hosts) == 0 && c.IsSet("host"):
		return nil, clierr.Usage("", "--host must not be empty")
	case len(o.hosts) == 0 && (c.IsSet("path") || c.IsSet("tls")):
		return nil, clierr.Usage("", "--path and --tls require --host")
	case len(o.hosts) == 0:
		return nil, nil
	case !strings.HasPrefix(o.path, "/"):
		return nil, clierr.Usage("", "--path %q: must start with /", o.path)
	case !strings.EqualFold(cmp.Or(c.String("protocol"), "TCP"), "TCP"):
		return nil, clierr.Usage("", "--host requires a TCP port")
	case isSecret && secret != "":
		o.secret = secret
	case slices.Contains([]string{"", "auto", "acme", "local", "off"}, c.String("tls")):
		o.issuer = c.String("tls")
	default:
		return nil, clierr.Usage("", "--tls %q: expected auto, acme, local, off or secret/NAME", c.String("tls"))
	}
	return o, nil
}

// addTo adds the hosts to a new or existing Ingress, without affecting its other hosts.
func (o *hostOptions) addTo(ing *spec.Ingress, backend spec.IngressBackend) error {
	if err := o.addAuth(ing); err != nil {
		return err
	}
	isNew := len(ing.Spec.Rules) == 0 && ing.Spec.DefaultBackend == nil
	current := ing.Metadata.Annotations[spec.AnnotationTLS]
	other := slices.IndexFunc(ing.Spec.Rules, func(r spec.IngressRule) bool { return !slices.Contains(o.hosts, r.Host) })
	issuer := cmp.Or(o.issuer, current)
	switch {
	case issuer != current && other >= 0:
		return clierr.Usage("list all hosts of the Ingress with --host, or create another Ingress with --name",
			"--tls %s would also apply to %s in ingress/%s; nothing was changed", issuer, cmp.Or(ing.Spec.Rules[other].Host, "*"), ing.Metadata.Name)
	case o.secret != "" && other < 0:
		issuer = ""
	case isNew:
		issuer = cmp.Or(issuer, "auto")
	}

	delete(ing.Metadata.Annotations, spec.AnnotationTLS)
	if issuer != "" {
		ing.Metadata.Annotations[spec.AnnotationTLS] = issuer
	}
	for _, host := range o.hosts {
		known := slices.ContainsFunc(ing.Spec.Rules, func(r spec.IngressRule) bool { return r.Host == host })
		ing.Spec.SetPath(host, spec.IngressPath{Path: o.path, PathType: "Prefix", Backend: backend})
		if o.issuer != "" || o.secret != "" {
			removeTLS(&ing.Spec, host, o.secret)
		}
		listed := slices.ContainsFunc(ing.Spec.TLS, func(entry spec.IngressTLS) bool { return slices.Contains(entry.Hosts, host) })
		if o.secret != "" || issuer == "" && !known && !listed {
			ing.Spec.AddTLS(host, o.secret) // an entry without a Secret requests a certificate
		}
	}
	return nil
}

// removeTLS removes host from the Ingress's tls entries, except from an entry whose Secret is named
// keep.
func removeTLS(s *spec.IngressSpec, host, keep string) {
	var entries []spec.IngressTLS
	for _, entry := range s.TLS {
		if i := slices.Index(entry.Hosts, host); i >= 0 && (keep == "" || entry.SecretName != keep) {
			entry.Hosts = slices.Delete(entry.Hosts, i, i+1)
			if len(entry.Hosts) == 0 {
				continue
			}
		}
		entries = append(entries, entry)
	}
	s.TLS = entries
}

// exposure describes the Service and the Ingress that "expose --host" creates or updates.
type exposure struct {
	service    *skeinv1.ObjectRef
	newService []byte // nil if the Service exists
	ingress    *spec.Ingress
	version    uint64 // stored version of the Ingress; 0 if it is new
}

// exposeHosts creates or updates the Service and the Ingress for an object, and waits for the hosts.
func exposeHosts(s *cmdutil.Session, c *cli.Context, ref *skeinv1.ObjectRef, object map[string]any, o *hostOptions) error {
	cluster := s.Cluster
	w, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}
	e, err := planExposure(s, c, ref, object, o)
	if err != nil {
		return err
	}
	if format := c.String("output"); format != "" && format != "name" {
		return e.print(s, c, format)
	}
	if o.secret != "" && resource.IsMissing(c.Context, cluster, &skeinv1.ObjectRef{Kind: "secret", Namespace: cluster.Namespace, Name: o.secret}) {
		return clierr.Failed("skein create secret tls "+o.secret+" --cert FILE --key FILE",
			"secret %q not found in namespace %s; nothing was changed", o.secret, cluster.Namespace)
	}
	if e.newService != nil {
		if err := checkPublish(cluster, c, e.newService); err != nil {
			return err
		}
	}
	if err := e.write(s, c); err != nil || c.Bool("dry-run") {
		return err
	}
	start := s.Now()
	if err := w.All(c.Context, []*skeinv1.Applied{{Object: e.service, Awaitable: true}}, false); err != nil {
		return err
	}
	w.Timeout -= s.Now().Sub(start)
	out := s.Stdout
	if c.String("output") == "name" {
		out = io.Discard
	}
	return site.Await(c.Context, w, out, e.ingressRef(cluster), o.hosts)
}

func planExposure(s *cmdutil.Session, c *cli.Context, ref *skeinv1.ObjectRef, object map[string]any, o *hostOptions) (*exposure, error) {
	e := &exposure{ingress: spec.NewIngress(cmp.Or(c.String("name"), ref.GetName()), c.String("namespace"))}
	port, err := e.planService(s, c, ref, object)
	if err != nil {
		return nil, err
	}
	if e.version, err = readInto(c, s.Cluster, e.ingressRef(s.Cluster), e.ingress); err != nil {
		return nil, err
	}
	if e.ingress.Metadata.Annotations == nil {
		e.ingress.Metadata.Annotations = map[string]string{}
	}
	for _, key := range []string{"skein.dev/applied", "skein.dev/claims"} { // the cluster manages these
		delete(e.ingress.Metadata.Annotations, key)
	}
	return e, o.addTo(e.ingress, spec.Backend(e.service.GetName(), port))
}

func (e *exposure) ingressRef(cluster *client.Cluster) *skeinv1.ObjectRef {
	return &skeinv1.ObjectRef{Kind: "ingress", Namespace: cluster.Namespace, Name: e.ingress.Metadata.Name}
}

// readInto decodes a stored object into out and returns its version, or 0 if it does not exist.
func readInto(c *cli.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef, out any) (uint64, error) {
	object, version, err := resource.Read(c.Context, cluster, ref)
	if connect.CodeOf(err) == connect.CodeNotFound {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	document, err := json.Marshal(object)
	if err == nil {
		err = json.Unmarshal(document, out)
	}
	if err != nil {
		return 0, fmt.Errorf("decode %s: %w", resource.FormatRef(ref), err)
	}
	return version, nil
}

// print prints the manifests of the objects that write would create or change.
func (e *exposure) print(s *cmdutil.Session, c *cli.Context, format string) error {
	var out any = e.ingress
	if e.newService != nil {
		out = map[string]any{"apiVersion": "v1", "kind": "List", "items": []any{json.RawMessage(e.newService), e.ingress}}
	}
	document, err := json.Marshal(out)
	if err != nil {
		return fmt.Errorf("encode manifest: %w", err)
	}
	return manifest.Print(s, c, document, format)
}

// write stores the objects. New objects are created in one request, so that no Service is left
// behind if a host is invalid.
func (e *exposure) write(s *cmdutil.Session, c *cli.Context) error {
	cluster := s.Cluster
	note := ""
	if c.Bool("dry-run") {
		note = " (dry run)"
	}
	var create [][]byte
	var results []*skeinv1.Applied
	if e.newService != nil {
		create = append(create, e.newService)
	} else {
		results = append(results, &skeinv1.Applied{Object: e.service, Action: "unchanged"})
	}
	if e.version == 0 {
		document, err := json.Marshal(e.ingress)
		if err != nil {
			return fmt.Errorf("encode Ingress: %w", err)
		}
		create = append(create, document)
	}
	if len(create) > 0 {
		resp, err := cluster.Apply(c.Context, &skeinv1.ApplyRequest{
			Manifest: bytes.Join(create, []byte("\n---\n")), Filename: "expose " + c.Args().First(),
			Namespace: cluster.Namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
		})
		if err != nil {
			return err
		}
		s.Warn(resp.GetWarnings())
		results = append(results, resp.GetApplied()...)
	}
	if e.version != 0 {
		applied, err := e.patchIngress(s, c)
		if err != nil {
			return clierr.ForObject(err, e.newService != nil)
		}
		results = append(results, applied)
	}
	for _, applied := range results {
		action := applied.GetAction()
		if applied.GetObject().GetKind() == "service" && e.newService != nil {
			action = "exposed"
		}
		s.PrintResult(c, applied.GetObject(), action+note)
	}
	return nil
}

func (e *exposure) patchIngress(s *cmdutil.Session, c *cli.Context) (*skeinv1.Applied, error) {
	var issuer any // null removes the annotation
	if value, ok := e.ingress.Metadata.Annotations[spec.AnnotationTLS]; ok {
		issuer = value
	}
	annotations := map[string]any{spec.AnnotationTLS: issuer}
	for _, name := range authFlags {
		if value, ok := e.ingress.Metadata.Annotations[nginxPrefix+name]; ok {
			annotations[nginxPrefix+name] = value
		}
	}
	patch, err := json.Marshal(map[string]any{
		"metadata": map[string]any{"annotations": annotations},
		"spec":     map[string]any{"rules": e.ingress.Spec.Rules, "tls": e.ingress.Spec.TLS},
	})
	if err != nil {
		return nil, fmt.Errorf("encode patch: %w", err)
	}
	resp, err := listing.SendPatch(s, c, s.Cluster, &skeinv1.PatchRequest{Object: e.ingressRef(s.Cluster), MergePatch: patch, ExpectVersion: e.version})
	s.Warn(resp.GetWarnings())
	return resp.GetApplied(), err
}
