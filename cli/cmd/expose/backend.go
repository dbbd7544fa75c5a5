package expose

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/spec"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// annotationAllPorts marks a Service that forwards every port unchanged. The Services of Compose
// projects have it.
const annotationAllPorts = "skein.dev/all-ports"

// storedService holds the fields that decide whether an existing Service can be the backend.
type storedService struct {
	Metadata spec.ServiceMeta
	Spec     struct {
		Type     string
		Selector map[string]string
		Ports    []storedPort
	}
}

type storedPort struct {
	Name, Protocol string
	Port, NodePort int
	TargetPort     any
}

// planService selects the Service for the Ingress, and returns the port to use.
func (e *exposure) planService(s *cmdutil.Session, c *cli.Context, ref *skeinv1.ObjectRef, object map[string]any) (port string, err error) {
	e.service = &skeinv1.ObjectRef{Kind: "service", Namespace: s.Cluster.Namespace, Name: e.ingress.Metadata.Name}
	isService := object["kind"] == "Service"
	if isService {
		e.service.Name = ref.GetName()
	} else if _, err := serviceSelector(ref, object); err != nil {
		return "", err
	}
	var stored storedService
	version, err := readInto(c, s.Cluster, e.service, &stored)
	switch {
	case err != nil:
		return "", err
	case version != 0 && !isService && !stored.selects(object):
		return "", clierr.Failed("choose another --name", "%s already exists, but does not select the Pods of %s; nothing was changed",
			resource.FormatRef(e.service), resource.FormatRef(ref))
	case version != 0:
		return stored.port(c, resource.FormatRef(ref), tcpPorts(object))
	}
	if known := tcpPorts(object); len(known) > 1 && !c.IsSet("port") && !c.IsSet("target-port") {
		number, err := httpPort(resource.FormatRef(ref), known)
		if err != nil {
			return "", err
		}
		if err := c.Set("target-port", strconv.Itoa(number)); err != nil {
			return "", err
		}
	}
	if err := c.Set("protocol", "TCP"); err != nil {
		return "", err
	}
	if e.newService, err = exposeManifest(s, c, ref, object); err != nil {
		return "", err
	}
	if err := json.Unmarshal(e.newService, &stored); err != nil {
		return "", fmt.Errorf("decode Service: %w", err)
	}
	return strconv.Itoa(stored.Spec.Ports[0].Port), nil
}

func tcpPorts(object map[string]any) []containerPort {
	return slices.DeleteFunc(declaredPorts(object), func(p containerPort) bool { return p.protocol != "TCP" })
}

// httpPort returns the port that serves HTTP: the only port, the port named "http", or port 80.
func httpPort(subject string, ports []containerPort) (int, error) {
	var numbers []string
	for _, p := range ports {
		if len(ports) == 1 || p.name == "http" {
			return p.number, nil
		}
		numbers = append(numbers, strconv.Itoa(p.number))
	}
	switch {
	case slices.Contains(numbers, "80"):
		return 80, nil
	case len(ports) == 0:
		return 0, clierr.Usage("specify the port that serves HTTP with --port", "%s does not declare any TCP ports", subject)
	}
	return 0, clierr.Usage("choose the port that serves HTTP with --port: "+strings.Join(numbers, ", "), "%s has several ports", subject)
}

// selects reports whether the Service selects object, if that is a Pod, or else the Pods of the
// workload object.
func (s *storedService) selects(object map[string]any) bool {
	labels := output.Field(object, "spec", "template", "metadata", "labels")
	if labels == nil {
		labels = output.Field(object, "metadata", "labels")
	}
	for key, value := range s.Spec.Selector {
		if output.Field(labels, key) != value && output.Field(object, "spec", "selector", "matchLabels", key) != value {
			return false
		}
	}
	return len(s.Spec.Selector) > 0
}

// port returns the port of the existing Service that matches the command's flags. It returns an
// error if the flags would require a change to the Service.
func (s *storedService) port(c *cli.Context, subject string, declared []containerPort) (string, error) {
	name := "service/" + s.Metadata.Name
	mismatch := func(flag string) error {
		return clierr.Failed(fmt.Sprintf(`omit --%s to use the Service as it is, change it with "skein edit %s", or choose another --name`, flag, name),
			"%s already exists and does not match --%s %s; nothing was changed", name, flag, c.String(flag))
	}
	switch {
	case c.IsSet("type") && c.String("type") != s.Spec.Type:
		return "", mismatch("type")
	case c.IsSet("publish") && c.String("publish") != s.Metadata.Annotations[annotationPublish]:
		return "", mismatch("publish")
	case s.Metadata.Annotations[annotationAllPorts] == "true":
		if !c.IsSet("port") && !c.IsSet("target-port") {
			number, err := httpPort(subject, declared)
			return strconv.Itoa(number), err
		}
		return cmp.Or(c.String("target-port"), c.String("port")), nil
	}
	ports := slices.DeleteFunc(s.Spec.Ports, func(p storedPort) bool { return cmp.Or(p.Protocol, "TCP") != "TCP" })
	for _, filter := range []struct {
		flag  string
		value func(storedPort) any
	}{
		{"port", func(p storedPort) any { return p.Port }},
		{"target-port", func(p storedPort) any { return p.TargetPort }},
		{"node-port", func(p storedPort) any { return p.NodePort }},
	} {
		if !c.IsSet(filter.flag) {
			continue
		}

		ports = slices.DeleteFunc(ports, func(p storedPort) bool { return fmt.Sprint(filter.value(p)) != c.String(filter.flag) })
		if len(ports) == 0 {
			return "", mismatch(filter.flag)
		}
	}
	var candidates []containerPort
	for _, p := range ports {
		candidates = append(candidates, containerPort{number: p.Port, name: p.Name})
	}
	number, err := httpPort(name, candidates)
	return strconv.Itoa(number), err
}
