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
		Category:  cmdutil.GroupChange,
		Usage:     "create a Service for Pods, and wait until it has an endpoint",
		ArgsUsage: "KIND/NAME",
		UsageText: `skein expose deploy/web                            the port that its container names, as web:PORT
skein expose deploy/web --port 80                  web:80, whatever its container's port is
skein expose deploy/web --port 80 --type NodePort  and a port of every node
skein expose deploy/web --port 80 --publish 8080   in a lab: http://127.0.0.1:8080 of this machine
skein expose deploy/dns --port 53 --protocol UDP --name resolver
skein expose deploy/web --port 80 --dry-run -o yaml`,
		Description: "KIND is pod, deploy, sts, ds, rs, rc or job. The Service has the workload's selector, so it includes Pods of later versions. The default of --target-port is the container's port with the same number, or its only port.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "`NAME` of the Service; without it, that of what is exposed"},
			&cli.IntFlag{Name: "port", Aliases: []string{"p"}, Usage: "`PORT` of the Service; without it, the container's"},
			&cli.StringFlag{Name: "target-port", Usage: "`PORT` of the Pods that it leads to, by number or name"},
			&cli.StringFlag{Name: "protocol", Usage: "`PROTOCOL` TCP or UDP; without it, the container's"},
			&cli.StringFlag{Name: "type", Usage: "`TYPE` ClusterIP, or NodePort or LoadBalancer to be reached from outside"},
			&cli.IntFlag{Name: "node-port", Usage: "the `PORT` of every node, from 30000 to 32767; without it one is chosen"},
			&cli.StringFlag{Name: "publish", Usage: "in a lab: `PORT[:PORT]` of its machine's loopback address, with that of the Service"},
			&cli.BoolFlag{Name: "dry-run", Usage: "check it, change nothing; with -o print the manifest"},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "`FORMAT` name, or with --dry-run yaml or json"},
		}, cmdutil.WaitFlags()...),
		Action: s.Action(runExpose),
	}
}

func runExpose(s *cmdutil.Session, c *cli.Context) error {
	cluster, err := target.ConnectFor(s, c, c.Args().Slice())
	if err != nil {
		return err
	}
	refs, err := resource.NamedRefs(cluster, c, c.Args().Slice())
	if err != nil {
		return err
	}
	if len(refs) > 1 {
		return clierr.Usage("expose one after the other", "%s takes one object", c.Command.HelpName)
	}
	object, _, err := resource.Read(c.Context, cluster, refs[0])
	if err != nil {
		return err
	}
	document, err := exposeManifest(s, c, refs[0], object)
	if err != nil {
		return err
	}
	if format := c.String("output"); format != "" && format != "name" {
		return manifest.Print(s, c, document, format)
	}
	if err := publishable(cluster, c, document); err != nil {
		return err
	}
	return exposed(s, c, cluster, document)
}

// publishable refuses a port of a lab's machine that another Service has, or another program, if
// that machine is this one.
func publishable(t *client.Cluster, c *cli.Context, document []byte) error {
	hosts := publishedPorts(c.String("publish"))
	if len(hosts) == 0 {
		return nil
	}
	var asked spec.Service
	if err := json.Unmarshal(document, &asked); err != nil {
		return fmt.Errorf("read the Service: %w", err)
	}
	me := cmp.Or(asked.Metadata.Namespace, t.Namespace) + "/" + asked.Metadata.Name
	at, err := url.Parse(t.Server)
	here := err == nil && (at.Hostname() == "localhost" || net.ParseIP(at.Hostname()).IsLoopback())
	response, err := t.Get(c.Context, &skeinv1.GetRequest{Kind: "services", AllNamespaces: true, Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return err
	}
	first, err := firstToPublish(response.GetDocument())
	if err != nil {
		return err
	}
	for _, host := range hosts {
		if err := publishedBy(first, host, me); err != nil {
			return err
		}
		if first[host] == "" && here && !c.Bool("dry-run") && isTaken(host) {
			return clierr.Failed("give another port with --publish", "another program listens on port %s of this machine; nothing was changed", host)
		}
	}
	return nil
}

// publishedBy refuses a port that another Service has. In a manifest it may be asked for, and is waited
// for.
func publishedBy(first map[string]string, host, me string) error {
	if who := first[host]; who != "" && who != me {
		return clierr.Failed("give another port with --publish", "port %s of the lab's machine is that of service %s; nothing was changed", host, who)
	}
	return nil
}

// isTaken reports whether a program listens on a port of this host's loopback address.
func isTaken(port string) bool {
	address := net.JoinHostPort("127.0.0.1", port)
	l, err := net.Listen("tcp4", address) //nolint:noctx // it is closed at once
	switch {
	case err == nil:
		_ = l.Close() // nothing was connected
		return false
	case errors.Is(err, syscall.EADDRINUSE):
		return true
	}
	// A user other than root cannot listen on a port below 1024, whether or not it is taken.
	conn, err := net.DialTimeout("tcp4", address, time.Second) //nolint:noctx // it has a timeout
	if err == nil {
		_ = conn.Close() // nothing was sent
	}
	return err == nil
}

// exposed creates the Service, waits for it and tells where it is.
func exposed(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, document []byte) error {
	wait, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}
	response, err := cluster.Apply(c.Context, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "expose " + c.Args().First(), Namespace: cluster.Namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
	var answer *connect.Error
	if errors.As(err, &answer) && answer.Code() == connect.CodeAlreadyExists {
		f := clierr.From(err)
		f.Hint = "give another --name, or change the one that there is with \"skein apply\""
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
			if err := tellAddress(c.Context, s, cluster, applied.GetObject()); err != nil {
				return err
			}
		}
	}
	return nil
}

// ingressOf are the addresses at which clients outside reach a Service.
func ingressOf(service any) string {
	list, _ := output.Field(service, "status", "loadBalancer", "ingress").([]any)
	var out []string
	for _, one := range list {
		if ip, _ := output.Field(one, "ip").(string); ip != "" {
			out = append(out, ip)
		}
	}
	return strings.Join(out, ", ")
}

// tellAddress says where a Service is reached.
func tellAddress(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, ref *skeinv1.ObjectRef) error {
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
		if at := ingressOf(object); at != "" {
			text += fmt.Sprintf(", from outside port %d of %s", number, at)
		}
		if nodePort > 0 {
			text += fmt.Sprintf(", any node on port %d", nodePort)
		}
		fmt.Fprintln(s.Stderr, textutil.Sanitize(text))
	}
	hosts := publishedAt(object)
	if len(hosts) == 0 {
		return nil
	}
	response, err := cluster.Get(ctx, &skeinv1.GetRequest{Kind: "services", AllNamespaces: true, Format: skeinv1.Format_FORMAT_JSON})
	if err != nil {
		return err
	}
	first, err := firstToPublish(response.GetDocument())
	if err != nil {
		return err
	}
	me := ref.GetNamespace() + "/" + ref.GetName()
	for _, host := range hosts {
		text := "127.0.0.1:" + host + " of the lab's machine"
		if who := first[host]; who != "" && who != me {
			text += " leads to service " + who + ", which asked for that port first"
		}
		fmt.Fprintln(s.Stderr, textutil.Sanitize(text))
	}
	return nil
}

// publishedAt are the ports of a lab's machine that a Service asks for.
func publishedAt(service any) []string {
	text, _ := output.Field(service, "metadata", "annotations", annotationPublish).(string)
	return publishedPorts(text)
}

func publishedPorts(text string) (hosts []string) {
	for one := range strings.SplitSeq(text, ",") {
		if host, _, _ := strings.Cut(strings.TrimSpace(one), ":"); host != "" {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// firstToPublish names, of a list of Services, for each such port the one that has it:
// the oldest.
func firstToPublish(services []byte) (map[string]string, error) {
	var list struct{ Items []any }
	if err := json.Unmarshal(services, &list); err != nil {
		return nil, fmt.Errorf("read the list of Services: %w", err)
	}
	text := func(service any, name string) string {
		value, _ := output.Field(service, "metadata", name).(string)
		return value
	}
	slices.SortStableFunc(list.Items, func(a, b any) int {
		return strings.Compare(text(a, "creationTimestamp"), text(b, "creationTimestamp"))
	})
	first := map[string]string{}
	for _, service := range list.Items {
		for _, host := range publishedAt(service) {
			if first[host] == "" {
				first[host] = text(service, "namespace") + "/" + text(service, "name")
			}
		}
	}
	return first, nil
}

// exposeManifest is the Service that the flags describe.
func exposeManifest(s *cmdutil.Session, c *cli.Context, ref *skeinv1.ObjectRef, object map[string]any) ([]byte, error) {
	labels, err := selectorOf(ref, object)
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
		return nil, fmt.Errorf("encode the service: %w", err)
	}
	return document, nil
}

// selectorOf is what Pods are known by: the selector of a workload, or a Pod's labels.
func selectorOf(ref *skeinv1.ObjectRef, object map[string]any) (map[string]any, error) {
	kind, _ := output.Field(object, "kind").(string)
	switch kind {
	case "Pod":
		labels, _ := output.Field(object, "metadata", "labels").(map[string]any)
		if len(labels) == 0 {
			return nil, clierr.Usage(fmt.Sprintf("skein label %s app=%s", resource.FormatRef(ref), ref.GetName()), "%s has no labels to be selected by", resource.FormatRef(ref))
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
			return nil, clierr.Usage("write a manifest with labels of its template as the selector", "%s selects by expressions, a Service by labels alone", resource.FormatRef(ref))
		}
		return labels, nil
	}
	return nil, clierr.Usage("name a Pod, or a workload like deploy/NAME or sts/NAME", "%s has no Pods of its own", resource.FormatRef(ref))
}

// A declared port is one that a container says it listens on.
type declared struct {
	number         int
	name, protocol string
}

func declaredPorts(object map[string]any) []declared {
	spec := output.Field(object, "spec", "template", "spec")
	if spec == nil {
		spec = output.Field(object, "spec") // a Pod has no template
	}
	var out []declared
	containers, _ := output.Field(spec, "containers").([]any)
	for _, container := range containers {
		ports, _ := output.Field(container, "ports").([]any)
		for _, p := range ports {
			d := declared{number: resource.PortNumber(output.Field(p, "containerPort")), protocol: "TCP"}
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

// exposedPort joins what the flags say with the ports that containers declare.
func exposedPort(c *cli.Context, subject string, known []declared) (spec.ServicePort, error) {
	out := spec.ServicePort{Port: c.Int("port"), Protocol: strings.ToUpper(c.String("protocol")), NodePort: c.Int("node-port")}
	if c.IsSet("port") && (out.Port < 1 || out.Port > 65535) {
		return out, clierr.Usage("", "--port %d: want a number up to 65535", out.Port)
	}
	var fit []declared
	var numbers []string
	for _, d := range known {
		if out.Protocol == "" || d.protocol == out.Protocol {
			fit = append(fit, d)
			numbers = append(numbers, strconv.Itoa(d.number))
		}
	}
	target, err := targetPort(c.String("target-port"), out.Port, fit)
	switch {
	case err == nil:
	case len(fit) == 0:
		return out, clierr.Usage("say which: --port 80 --target-port 8080", "%s declares no port", subject)
	default:
		return out, clierr.Usage("say which with --target-port: "+strings.Join(numbers, ", "), "%s: %s", subject, err)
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

// targetPort is the port of the Pods that is meant by a number, a name, or nothing.
func targetPort(text string, port int, known []declared) (declared, error) {
	n, err := strconv.Atoi(text)
	byNumber := err == nil
	if text != "" && byNumber && (n < 1 || n > 65535) {
		return declared{}, fmt.Errorf("--target-port %s is no port", text)
	}
	for _, d := range known {
		switch {
		case text == "" && (port == 0 || d.number == port), text != "" && !byNumber && d.name == text, byNumber && d.number == n:
			return d, nil
		}
	}
	switch {
	case byNumber:
		return declared{number: n, protocol: "TCP"}, nil
	case text != "" && port > 0: // the Pods of a later version may have it
		return declared{number: port, name: text, protocol: "TCP"}, nil
	case text != "":
		return declared{}, fmt.Errorf("it declares no port %q, so say --port too", text)
	case len(known) == 1:
		return known[0], nil
	case port > 0 && len(known) == 0:
		return declared{number: port, protocol: "TCP"}, nil
	case port > 0:
		return declared{}, fmt.Errorf("none of its ports is %d", port)
	}
	return declared{}, errors.New("it declares no port")
}
