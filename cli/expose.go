package cli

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

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const annotationPublish = "skein.dev/publish"

// labelJobName is on the Pods of a Job, which as a rule has no selector.
const labelJobName = "batch.kubernetes.io/job-name"

func (s *session) exposeCommand() *cli.Command {
	return &cli.Command{
		Name:      "expose",
		Category:  groupChange,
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
		}, waitFlags()...),
		Action: s.expose,
	}
}

// The parts of a Service that expose fills in, in the order in which people write
// them.
type (
	service struct {
		APIVersion string      `json:"apiVersion"`
		Kind       string      `json:"kind"`
		Metadata   serviceMeta `json:"metadata"`
		Spec       serviceSpec `json:"spec"`
	}
	serviceMeta struct {
		Name        string            `json:"name"`
		Namespace   string            `json:"namespace,omitempty"`
		Annotations map[string]string `json:"annotations,omitempty"`
	}
	serviceSpec struct {
		Type     string         `json:"type,omitempty"`
		Selector map[string]any `json:"selector"`
		Ports    []servicePort  `json:"ports"`
	}
	servicePort struct {
		Protocol   string `json:"protocol,omitempty"`
		Port       int    `json:"port"`
		TargetPort any    `json:"targetPort"`
		NodePort   int    `json:"nodePort,omitempty"`
	}
)

func (s *session) expose(c *cli.Context) error {
	cluster, err := s.connectFor(c, c.Args().Slice())
	if err != nil {
		return err
	}
	refs, err := cluster.namedRefs(c, c.Args().Slice())
	if err != nil {
		return err
	}
	if len(refs) > 1 {
		return usageError("expose one after the other", "%s takes one object", c.Command.HelpName)
	}
	object, _, err := cluster.read(c.Context, refs[0])
	if err != nil {
		return err
	}
	document, err := s.exposeManifest(c, refs[0], object)
	if err != nil {
		return err
	}
	if format := c.String("output"); format != "" && format != "name" {
		return s.printManifest(c, document, format)
	}
	if err := cluster.publishable(c, document); err != nil {
		return err
	}
	return s.exposed(c, cluster, document)
}

// publishable refuses a port of a lab's machine that another Service has, or another program, if
// that machine is this one.
func (t *cluster) publishable(c *cli.Context, document []byte) error {
	hosts := publishedPorts(c.String("publish"))
	if len(hosts) == 0 {
		return nil
	}
	var asked service
	if err := json.Unmarshal(document, &asked); err != nil {
		return fmt.Errorf("read the Service: %w", err)
	}
	me := cmp.Or(asked.Metadata.Namespace, t.namespace) + "/" + asked.Metadata.Name
	at, err := url.Parse(t.server)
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
			return failed("give another port with --publish", "another program listens on port %s of this machine; nothing was changed", host)
		}
	}
	return nil
}

// publishedBy refuses a port that another Service has. In a manifest it may be asked for, and is waited
// for.
func publishedBy(first map[string]string, host, me string) error {
	if who := first[host]; who != "" && who != me {
		return failed("give another port with --publish", "port %s of the lab's machine is that of service %s; nothing was changed", host, who)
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
func (s *session) exposed(c *cli.Context, cluster *cluster, document []byte) error {
	wait, err := s.newWaiting(c, cluster)
	if err != nil {
		return err
	}
	response, err := cluster.Apply(c.Context, &skeinv1.ApplyRequest{
		Manifest: document, Filename: "expose " + c.Args().First(), Namespace: cluster.namespace, CreateOnly: true, DryRun: c.Bool("dry-run"),
	})
	var answer *connect.Error
	if errors.As(err, &answer) && answer.Code() == connect.CodeAlreadyExists {
		f := explain(err)
		f.hint = "give another --name, or change the one that there is with \"skein apply\""
		return f
	}
	if err != nil {
		return err
	}
	s.warn(response.GetWarnings())
	for _, applied := range response.GetApplied() {
		note := ""
		if c.Bool("dry-run") {
			note = " (dry run)"
		}
		s.did(c, applied.GetObject(), "exposed"+note)
		if c.Bool("dry-run") {
			continue
		}
		applied.Awaitable = true
		if err := wait.all(c.Context, []*skeinv1.Applied{applied}, false); err != nil {
			return err
		}
		if !c.Bool("quiet") {
			if err := s.tellAddress(c.Context, cluster, applied.GetObject()); err != nil {
				return err
			}
		}
	}
	return nil
}

// ingressOf are the addresses at which clients outside reach a Service.
func ingressOf(service any) string {
	list, _ := field(service, "status", "loadBalancer", "ingress").([]any)
	var out []string
	for _, one := range list {
		if ip, _ := field(one, "ip").(string); ip != "" {
			out = append(out, ip)
		}
	}
	return strings.Join(out, ", ")
}

// tellAddress says where a Service is reached.
func (s *session) tellAddress(ctx context.Context, cluster *cluster, ref *skeinv1.ObjectRef) error {
	object, _, err := cluster.read(ctx, ref)
	if err != nil {
		return err
	}
	ports, _ := field(object, "spec", "ports").([]any)
	for _, p := range ports {
		number, nodePort := portNumber(field(p, "port")), portNumber(field(p, "nodePort"))
		text := fmt.Sprintf("%s.%s.svc:%d", ref.GetName(), ref.GetNamespace(), number)
		if protocol, _ := field(p, "protocol").(string); protocol == "UDP" {
			text += " (UDP)"
		}
		if at := ingressOf(object); at != "" {
			text += fmt.Sprintf(", from outside port %d of %s", number, at)
		}
		if nodePort > 0 {
			text += fmt.Sprintf(", any node on port %d", nodePort)
		}
		fmt.Fprintln(s.stderr, clean(text))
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
		fmt.Fprintln(s.stderr, clean(text))
	}
	return nil
}

// publishedAt are the ports of a lab's machine that a Service asks for.
func publishedAt(service any) []string {
	text, _ := field(service, "metadata", "annotations", annotationPublish).(string)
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
		value, _ := field(service, "metadata", name).(string)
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
func (s *session) exposeManifest(c *cli.Context, ref *skeinv1.ObjectRef, object map[string]any) ([]byte, error) {
	labels, err := selectorOf(ref, object)
	if err != nil {
		return nil, err
	}
	port, err := exposedPort(c, shown(ref), declaredPorts(object))
	if err != nil {
		return nil, err
	}
	out := service{
		APIVersion: "v1", Kind: "Service", Metadata: serviceMeta{Name: ref.GetName(), Namespace: c.String("namespace")},
		Spec: serviceSpec{Type: c.String("type"), Selector: labels, Ports: []servicePort{port}},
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
	kind, _ := field(object, "kind").(string)
	switch kind {
	case "Pod":
		labels, _ := field(object, "metadata", "labels").(map[string]any)
		if len(labels) == 0 {
			return nil, usageError(fmt.Sprintf("skein label %s app=%s", shown(ref), ref.GetName()), "%s has no labels to be selected by", shown(ref))
		}
		return labels, nil
	case "ReplicationController":
		labels, _ := field(object, "spec", "selector").(map[string]any)
		return labels, nil
	case "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job":
		if kind == "Job" && field(object, "spec", "selector") == nil {
			return map[string]any{labelJobName: ref.GetName()}, nil
		}
		labels, _ := field(object, "spec", "selector", "matchLabels").(map[string]any)
		if others, _ := field(object, "spec", "selector", "matchExpressions").([]any); len(others) > 0 || len(labels) == 0 {
			return nil, usageError("write a manifest with labels of its template as the selector", "%s selects by expressions, a Service by labels alone", shown(ref))
		}
		return labels, nil
	}
	return nil, usageError("name a Pod, or a workload like deploy/NAME or sts/NAME", "%s has no Pods of its own", shown(ref))
}

// A declared port is one that a container says it listens on.
type declared struct {
	number         int
	name, protocol string
}

func declaredPorts(object map[string]any) []declared {
	spec := field(object, "spec", "template", "spec")
	if spec == nil {
		spec = field(object, "spec") // a Pod has no template
	}
	var out []declared
	containers, _ := field(spec, "containers").([]any)
	for _, container := range containers {
		ports, _ := field(container, "ports").([]any)
		for _, p := range ports {
			d := declared{number: portNumber(field(p, "containerPort")), protocol: "TCP"}
			d.name, _ = field(p, "name").(string)
			if protocol, _ := field(p, "protocol").(string); protocol != "" {
				d.protocol = protocol
			}
			if d.protocol == "TCP" || d.protocol == "UDP" {
				out = append(out, d)
			}
		}
	}
	return out
}

// portNumber is a number as [cluster.read] has it, 0 if there is none.
func portNumber(value any) int {
	number, _ := value.(json.Number)
	n, _ := strconv.Atoi(number.String())
	return n
}

// exposedPort joins what the flags say with the ports that containers declare.
func exposedPort(c *cli.Context, subject string, known []declared) (servicePort, error) {
	out := servicePort{Port: c.Int("port"), Protocol: strings.ToUpper(c.String("protocol")), NodePort: c.Int("node-port")}
	if c.IsSet("port") && (out.Port < 1 || out.Port > 65535) {
		return out, usageError("", "--port %d: want a number up to 65535", out.Port)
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
		return out, usageError("say which: --port 80 --target-port 8080", "%s declares no port", subject)
	default:
		return out, usageError("say which with --target-port: "+strings.Join(numbers, ", "), "%s: %s", subject, err)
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
