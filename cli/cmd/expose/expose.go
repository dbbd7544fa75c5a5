// Package expose implements the expose command.
package expose

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/manifest"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const annotationPublish = "skein.dev/publish"

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "expose",
		Category:  cmdutil.GroupManage,
		Usage:     "make a workload reachable by a host name or a Service",
		ArgsUsage: "KIND/NAME",
		UsageText: `# Serve https://shop.example.com, with an automatic certificate
skein expose deploy/web --host shop.example.com

# Send one path of that host to another workload
skein expose deploy/api --host shop.example.com --path /api

# Serve all names below a domain; the certificate needs "skein dns add"
skein expose deploy/web --host '*.apps.example.com'

# Use your own certificate
skein expose deploy/web --host '*.example.com' --tls secret/wildcard

# Require a login from oauth2-proxy
skein expose deploy/web --host shop.example.com \
  --auth-url http://oauth2-proxy:4180/oauth2/auth --auth-signin /oauth2/start

# Only create a Service, with the port that the container declares
skein expose deploy/web

# Serve web:80, regardless of the container's port
skein expose deploy/web --port 80

# Also open a port on every node
skein expose deploy/web --port 80 --type NodePort

# In a lab, also serve http://127.0.0.1:8080 on the host
skein expose deploy/web --port 80 --publish 8080

# Expose a UDP port under a different name
skein expose deploy/dns --port 53 --protocol UDP --name resolver

# Print the manifest
skein expose deploy/web --port 80 --dry-run -o yaml`,
		Description: "KIND is pod, deploy, sts, ds, rs, rc or job. The Service uses the workload's selector, so " +
			"it also selects the Pods of later revisions. --target-port defaults to the container port " +
			"that equals --port, or to the container's only port.\n\n" +
			"--host also creates or extends the Ingress of the same name. An existing Service is reused, " +
			"and KIND may also be svc. Once the site is served, the command prints its URL and DNS " +
			"records; create them unless \"skein dns\" manages the zone. Public host names get " +
			"certificates from Let's Encrypt, whose terms of service you thereby accept.",
		Flags: append([]cli.Flag{
			&cli.StringSliceFlag{Name: "host", Usage: "route HTTP and HTTPS requests for the DNS name `HOST`; may be repeated"},
			&cli.StringFlag{Name: "path", Usage: "with --host, route only `PATH` and the paths below it"},
			&cli.StringFlag{Name: "tls", Usage: "with --host, the certificate's `SOURCE`: auto (the default), acme, local, off or secret/NAME"},
			&cli.StringFlag{Name: "auth-url", Usage: "with --host, admit only the requests that the authentication service at `URL` accepts"},
			&cli.StringFlag{Name: "auth-signin", Usage: "with --auth-url, redirect clients that are not logged in to `URL`"},
			&cli.StringFlag{Name: "auth-response-headers", Usage: "with --auth-url, pass these comma-separated `HEADERS` of the service's response to the Pods"},
			&cli.StringFlag{Name: "name", Usage: "`NAME` of the Service and the Ingress (default: the name of the exposed object)"},
			&cli.IntFlag{Name: "port", Aliases: []string{"p"}, Usage: "Service `PORT` (default: the container's port)"},
			&cli.StringFlag{Name: "target-port", Usage: "Pod `PORT` to forward to, by number or name"},
			&cli.StringFlag{Name: "protocol", Usage: "`PROTOCOL`: TCP or UDP (default: the protocol of the container's port)"},
			&cli.StringFlag{Name: "type", Usage: "Service `TYPE`: ClusterIP, or NodePort or LoadBalancer for external access"},
			&cli.IntFlag{Name: "node-port", Usage: "`PORT` to open on every node, from 30000 to 32767 (default: chosen automatically)"},
			&cli.StringFlag{Name: "publish", Usage: "in a lab, publish on the host's loopback address as `PORT[:PORT]` (host port, then Service port)"},
			&cli.BoolFlag{Name: "dry-run", Usage: "validate without changing anything; with -o, print the manifest"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "output `FORMAT`: name, or with --dry-run, yaml or json"},
		}, cmdutil.WaitFlags()...),
		Action: s.Action(runExpose),
	}
}

func runExpose(s *cmdutil.Session, c *cli.Context) error {
	hosts, err := parseHostOptions(c)
	if err != nil {
		return err
	}
	cluster, err := target.ConnectFor(s, c, c.Args().Slice())
	if err != nil {
		return err
	}
	refs, err := resource.NamedRefs(cluster, c, c.Args().Slice())
	if err != nil {
		return err
	}
	if len(refs) > 1 {
		return clierr.Usage("expose the objects one at a time", "%s takes one object", c.Command.HelpName)
	}
	object, _, err := resource.Read(c.Context, cluster, refs[0])
	if err != nil {
		return err
	}
	if hosts != nil {
		return exposeHosts(s, c, refs[0], object, hosts)
	}
	document, err := exposeManifest(s, c, refs[0], object)
	if err != nil {
		return err
	}
	if format := c.String("output"); format != "" && format != "name" {
		return manifest.Print(s, c, document, format)
	}
	if err := checkPublish(cluster, c, document); err != nil {
		return err
	}
	return createService(s, c, cluster, document)
}

// checkPublish rejects a lab host port that another Service has published. If the lab runs on this
// host, it also rejects a port that another program listens on.
func checkPublish(cluster *client.Cluster, c *cli.Context, document []byte) error {
	hosts := publishedPorts(c.String("publish"))
	if len(hosts) == 0 {
		return nil
	}
	var service spec.Service
	if err := json.Unmarshal(document, &service); err != nil {
		return fmt.Errorf("decode Service: %w", err)
	}
	self := cmp.Or(service.Metadata.Namespace, cluster.Namespace) + "/" + service.Metadata.Name
	server, err := url.Parse(cluster.Server)
	isLocal := err == nil && (server.Hostname() == "localhost" || net.ParseIP(server.Hostname()).IsLoopback())
	response, err := visibleServices(c.Context, cluster)
	if err != nil {
		return err
	}
	owners, err := publishedPortOwners(response.GetDocument())
	if err != nil {
		return err
	}
	for _, host := range hosts {
		if err := checkPortOwner(owners, host, self); err != nil {
			return err
		}
		if owners[host] == "" && isLocal && !c.Bool("dry-run") && isTaken(host) {
			return clierr.Failed("choose another port with --publish", "port %s on this host is in use by another program; nothing was changed", host)
		}
	}
	return nil
}

// checkPortOwner rejects a port that another Service has published. Only this command rejects it: a
// Service from a manifest may request such a port, and then waits until the port is free.
func checkPortOwner(owners map[string]string, host, self string) error {
	if owner := owners[host]; owner != "" && owner != self {
		return clierr.Failed("choose another port with --publish", "port %s on the lab host is already published by Service %s; nothing was changed", host, owner)
	}
	return nil
}

// isTaken reports whether a program listens on a port of this host's loopback address.
func isTaken(port string) bool {
	address := net.JoinHostPort("127.0.0.1", port)
	l, err := net.Listen("tcp4", address)
	switch {
	case err == nil:
		_ = l.Close() // it has no connections
		return false
	case errors.Is(err, syscall.EADDRINUSE):
		return true
	}
	// Only root can listen on ports below 1024, so test with a connection instead.
	conn, err := net.DialTimeout("tcp4", address, time.Second)
	if err == nil {
		_ = conn.Close() // nothing was sent
	}
	return err == nil
}

// createService creates the Service, waits for it and prints its addresses.
func createService(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, document []byte) error {
	wait, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}
	response, err := cluster.Apply(c.Context, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "expose " + c.Args().First(), Namespace: cluster.Namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
	var connectErr *connect.Error
	if errors.As(err, &connectErr) && connectErr.Code() == connect.CodeAlreadyExists {
		f := clierr.From(err)
		f.Hint = `choose another --name, or update the existing Service with "skein apply"`
		return f
	}
	if err != nil {
		return err
	}
	s.Warn(response.GetWarnings())
	for _, applied := range response.GetApplied() {
		note := ""
		if c.Bool("dry-run") {
			note = " (dry run)"
		}
		s.PrintResult(c, applied.GetObject(), "exposed"+note)
		if c.Bool("dry-run") {
			continue
		}
		applied.Awaitable = true
		if err := wait.All(c.Context, []*skeinv1.Applied{applied}, false); err != nil {
			return err
		}
		if !c.Bool("quiet") {
			if err := printAddresses(c.Context, s, cluster, applied.GetObject()); err != nil {
				return err
			}
		}
	}
	return nil
}

// ingressAddresses returns the external addresses of a Service, separated by commas.
func ingressAddresses(service any) string {
	list, _ := output.Field(service, "status", "loadBalancer", "ingress").([]any)
	var out []string
	for _, entry := range list {
		if ip, _ := output.Field(entry, "ip").(string); ip != "" {
			out = append(out, ip)
		}
	}
	return strings.Join(out, ", ")
}

// printAddresses prints the addresses at which a Service is reachable.
func printAddresses(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, ref *skeinv1.ObjectRef) error {
	object, _, err := resource.Read(ctx, cluster, ref)
	if err != nil {
		return err
	}
	ports, _ := output.Field(object, "spec", "ports").([]any)
	for _, p := range ports {
		number, nodePort := resource.PortNumber(output.Field(p, "port")), resource.PortNumber(output.Field(p, "nodePort"))
		text := fmt.Sprintf("%s.%s.svc:%d", ref.GetName(), ref.GetNamespace(), number)
		if protocol, _ := output.Field(p, "protocol").(string); protocol == "UDP" {
			text += " (UDP)"
		}
		if external := ingressAddresses(object); external != "" {
			text += fmt.Sprintf(", externally on port %d of %s", number, external)
		}
		if nodePort > 0 {
			text += fmt.Sprintf(", on port %d of any node", nodePort)
		}
		fmt.Fprintln(s.Stderr, textutil.Sanitize(text))
	}
	hosts := servicePublishedPorts(object)
	if len(hosts) == 0 {
		return nil
	}
	response, err := visibleServices(ctx, cluster)
	if err != nil {
		return err
	}
	owners, err := publishedPortOwners(response.GetDocument())
	if err != nil {
		return err
	}
	self := ref.GetNamespace() + "/" + ref.GetName()
	for _, host := range hosts {
		text := "127.0.0.1:" + host + " on the lab host"
		if owner := owners[host]; owner != "" && owner != self {
			text += " goes to Service " + owner + ", which requested the port first"
		}
		fmt.Fprintln(s.Stderr, textutil.Sanitize(text))
	}
	return nil
}

// servicePublishedPorts returns the lab host ports that a Service requests.
func servicePublishedPorts(service any) []string {
	text, _ := output.Field(service, "metadata", "annotations", annotationPublish).(string)
	return publishedPorts(text)
}

func publishedPorts(text string) (hosts []string) {
	for entry := range strings.SplitSeq(text, ",") {
		if host, _, _ := strings.Cut(strings.TrimSpace(entry), ":"); host != "" {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// publishedPortOwners maps each published port to its owner, which is the oldest Service in the
// list that requests it.
func publishedPortOwners(services []byte) (map[string]string, error) {
	var list struct{ Items []any }
	if err := json.Unmarshal(services, &list); err != nil {
		return nil, fmt.Errorf("decode Service list: %w", err)
	}
	text := func(service any, name string) string {
		value, _ := output.Field(service, "metadata", name).(string)
		return value
	}
	slices.SortStableFunc(list.Items, func(a, b any) int {
		return strings.Compare(text(a, "creationTimestamp"), text(b, "creationTimestamp"))
	})
	owners := map[string]string{}
	for _, service := range list.Items {
		for _, host := range servicePublishedPorts(service) {
			if owners[host] == "" {
				owners[host] = text(service, "namespace") + "/" + text(service, "name")
			}
		}
	}
	return owners, nil
}

// exposeManifest builds the Service manifest from the flags.
func exposeManifest(s *cmdutil.Session, c *cli.Context, ref *skeinv1.ObjectRef, object map[string]any) ([]byte, error) {
	labels, err := serviceSelector(ref, object)
	if err != nil {
		return nil, err
	}
	port, err := exposedPort(c, resource.FormatRef(ref), declaredPorts(object))
	if err != nil {
		return nil, err
	}
	out := spec.Service{
		APIVersion: "v1", Kind: "Service", Metadata: spec.ServiceMeta{Name: ref.GetName(), Namespace: c.String("namespace")},
		Spec: spec.ServiceSpec{Type: c.String("type"), Selector: labels, Ports: []spec.ServicePort{port}},
	}
	if name := c.String("name"); name != "" {
		out.Metadata.Name = name
	}
	if port.NodePort > 0 && out.Spec.Type == "" {
		out.Spec.Type = "NodePort"
	}
	if publish := c.String("publish"); publish != "" {
		out.Metadata.Annotations = map[string]string{annotationPublish: publish}
	}
	document, err := json.Marshal(out)
	if err != nil {
		return nil, fmt.Errorf("encode Service: %w", err)
	}
	return document, nil
}

// serviceSelector returns the labels that select an object's Pods: a workload's selector, or a
// Pod's own labels.
func serviceSelector(ref *skeinv1.ObjectRef, object map[string]any) (map[string]any, error) {
	kind, _ := output.Field(object, "kind").(string)
	switch kind {
	case "Pod":
		labels, _ := output.Field(object, "metadata", "labels").(map[string]any)
		if len(labels) == 0 {
			return nil, clierr.Usage(fmt.Sprintf("skein label %s app=%s", resource.FormatRef(ref), ref.GetName()), "%s has no labels for a Service to select", resource.FormatRef(ref))
		}
		return labels, nil
	case "ReplicationController":
		labels, _ := output.Field(object, "spec", "selector").(map[string]any)
		return labels, nil
	case "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job":
		if kind == "Job" && output.Field(object, "spec", "selector") == nil {
			return map[string]any{spec.LabelJobName: ref.GetName()}, nil
		}
		labels, _ := output.Field(object, "spec", "selector", "matchLabels").(map[string]any)
		if others, _ := output.Field(object, "spec", "selector", "matchExpressions").([]any); len(others) > 0 || len(labels) == 0 {
			return nil, clierr.Usage("write a Service manifest that selects the labels of the Pod template", "%s uses selector expressions, but a Service can only select by labels", resource.FormatRef(ref))
		}
		return labels, nil
	}
	return nil, clierr.Usage("specify a Pod, or a workload such as deploy/NAME or sts/NAME", "%s is not a Pod or a workload", resource.FormatRef(ref))
}

// containerPort is a port that a container declares.
type containerPort struct {
	number         int
	name, protocol string
}

func declaredPorts(object map[string]any) []containerPort {
	spec := output.Field(object, "spec", "template", "spec")
	if spec == nil {
		spec = output.Field(object, "spec") // a Pod has no template
	}
	var out []containerPort
	containers, _ := output.Field(spec, "containers").([]any)
	for _, container := range containers {
		ports, _ := output.Field(container, "ports").([]any)
		for _, p := range ports {
			d := containerPort{number: resource.PortNumber(output.Field(p, "containerPort")), protocol: "TCP"}
			d.name, _ = output.Field(p, "name").(string)
			if protocol, _ := output.Field(p, "protocol").(string); protocol != "" {
				d.protocol = protocol
			}
			if d.protocol == "TCP" || d.protocol == "UDP" {
				out = append(out, d)
			}
		}
	}
	return out
}

// exposedPort builds the Service port from the flags and the declared container ports.
func exposedPort(c *cli.Context, subject string, known []containerPort) (spec.ServicePort, error) {
	out := spec.ServicePort{Port: c.Int("port"), Protocol: strings.ToUpper(c.String("protocol")), NodePort: c.Int("node-port")}
	if c.IsSet("port") && (out.Port < 1 || out.Port > 65535) {
		return out, clierr.Usage("", "--port %d: must be between 1 and 65535", out.Port)
	}
	var candidates []containerPort
	var numbers []string
	for _, d := range known {
		if out.Protocol == "" || d.protocol == out.Protocol {
			candidates = append(candidates, d)
			numbers = append(numbers, strconv.Itoa(d.number))
		}
	}
	target, err := targetPort(c.String("target-port"), out.Port, candidates)
	switch {
	case err == nil:
	case len(candidates) == 0:
		return out, clierr.Usage("specify the ports, for example: --port 80 --target-port 8080", "%s does not declare any ports", subject)
	default:
		return out, clierr.Usage("choose a port with --target-port: "+strings.Join(numbers, ", "), "%s: %s", subject, err)
	}
	if out.Port == 0 {
		out.Port = target.number
	}
	if out.Protocol == "" && target.protocol != "TCP" {
		out.Protocol = target.protocol
	}
	out.TargetPort = target.number
	if text := c.String("target-port"); target.name != "" && text == target.name {
		out.TargetPort = text
	}
	return out, nil
}

// targetPort resolves --target-port, which is a number, a name or empty, to a container port.
func targetPort(text string, port int, known []containerPort) (containerPort, error) {
	n, err := strconv.Atoi(text)
	byNumber := err == nil
	if text != "" && byNumber && (n < 1 || n > 65535) {
		return containerPort{}, fmt.Errorf("--target-port %s is not a valid port", text)
	}
	for _, d := range known {
		switch {
		case text == "" && (port == 0 || d.number == port), text != "" && !byNumber && d.name == text, byNumber && d.number == n:
			return d, nil
		}
	}
	switch {
	case byNumber:
		return containerPort{number: n, protocol: "TCP"}, nil
	case text != "" && port > 0: // a later revision may declare the port
		return containerPort{number: port, name: text, protocol: "TCP"}, nil
	case text != "":
		return containerPort{}, fmt.Errorf("no container port is named %q, so --port is required", text)
	case len(known) == 1:
		return known[0], nil
	case port > 0 && len(known) == 0:
		return containerPort{number: port, protocol: "TCP"}, nil
	case port > 0:
		return containerPort{}, fmt.Errorf("port %d is not a declared container port", port)
	}
	return containerPort{}, errors.New("no container ports are declared")
}

// visibleServices returns the Services of all namespaces, or those of the current one if the user
// may not list the others.
func visibleServices(ctx context.Context, cluster *client.Cluster) (*skeinv1.GetResponse, error) {
	response, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: "services", AllNamespaces: true, Format: skeinv1.Format_FORMAT_JSON})
	if connect.CodeOf(err) == connect.CodePermissionDenied {
		return cluster.Get(ctx, &skeinv1.GetRequest{Kind: "services", Namespace: cluster.Namespace, Format: skeinv1.Format_FORMAT_JSON})
	}
	return response, err
}
