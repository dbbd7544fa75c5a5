package compose

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/internal/project/autoupdate"
)

// The labels that route host names to a service. A group of labels with the same suffix, such as
// skein.dev/host.admin and skein.dev/port.admin, defines an additional route.
const (
	hostLabel = "skein.dev/host"
	portLabel = "skein.dev/port"
	pathLabel = "skein.dev/path"
	tlsLabel  = "skein.dev/tls" // also the annotation on the Ingress

	reportErrorsLabel = "skein.dev/report-errors" // also the annotation on the Ingress

	// nginxPrefix marks the labels that become annotations on a service's Ingresses.
	nginxPrefix = "nginx.ingress.kubernetes.io/"
)

// routerSuffix is the name suffix of the NetworkPolicy that allows traffic from the router to a
// service.
const routerSuffix = "-router"

// A route holds the settings of one Ingress.
type route struct {
	name        string // distinguishes the routes of a service; may be empty
	at          string
	matches     []match
	port        string // empty for the service's only port
	portKey     string // the label that sets port
	tls         string // a value of tlsLabel
	annotations map[string]string
}

// A match selects requests by host and path. An empty path matches all paths.
type match struct {
	host, path string
	exact      bool
}

// routeLabels returns skein's own labels, without the suffix that names a route.
func routeLabels() []string {
	return append([]string{hostLabel, portLabel, pathLabel, tlsLabel, reportErrorsLabel}, authLabels...)
}

// splitRouteLabel splits a key such as skein.dev/host.admin into its base label and the route's
// name. ok is false if key is not a route label.
func splitRouteLabel(key string) (base, name string, ok bool) {
	for _, base := range routeLabels() {
		if name, ok := strings.CutPrefix(key, base+"."); ok || key == base {
			if !ok {
				name = ""
			}
			return base, name, true
		}
	}
	return "", "", false
}

func isRouteLabel(key string) bool {
	_, _, ok := splitRouteLabel(key)
	return ok || strings.HasPrefix(key, nginxPrefix)
}

// allLabels returns the labels of a service, including those under deploy.
func allLabels(s types.ServiceConfig) map[string]string {
	labels := map[string]string{}
	if s.Deploy != nil {
		maps.Copy(labels, s.Deploy.Labels)
	}
	maps.Copy(labels, s.Labels)
	return labels
}

// labelLine returns the file and line of a label. If the label has no line of its own, it returns
// the line of the enclosing key.
func (c *converter) labelLine(s types.ServiceConfig, key string) string {
	if _, ok := s.Labels[key]; !ok {
		return c.sources.at("services", s.Name, "deploy", "labels", key)
	}
	return c.sources.at("services", s.Name, "labels", key)
}

// ingresses adds an Ingress for each route that the labels define.
func (c *converter) ingresses() {
	c.routed = map[string][]int{}
	traefik := c.traefikRoutes()
	for _, group := range c.groups() {
		for _, s := range group {
			routes := c.labelRoutes(s)
			if len(routes) == 0 {
				routes = traefik[s.Name]
			}
			if len(routes) > 0 && isScheduled(s) {
				c.refuse(routes[0].at, "remove the label", "%s runs on a schedule, so it cannot serve a host name", s.Name)
				continue
			}
			for _, r := range routes {
				c.ingress(group[0], s, r)
			}
		}
	}
}

func isMisspelledHostLabel(key string) bool {
	return slices.Contains([]string{"skein.host", "skein.hosts", "skein.dev/hosts", "skein.dev.host", "dev.skein.host"}, key)
}

// labelRoutes returns the routes that skein's own labels define for a service.
func (c *converter) labelRoutes(s types.ServiceConfig) []route {
	labels := allLabels(s)
	var routes []route
	for _, key := range sortedKeys(labels) {
		base, name, ok := splitRouteLabel(key)
		suffix := strings.TrimPrefix(key, base)
		at := c.labelLine(s, key)
		_, hasHost := labels[hostLabel+suffix]
		switch {
		case isMisspelledHostLabel(key):
			c.warn(at, "the label %s has no effect; did you mean %s?", key, hostLabel)
		case !ok && strings.HasPrefix(key, authLabelPrefix): // ignoring it would leave the site open
			c.refuse(at, "use "+strings.Join(authLabels, ", "), "the label %s is not supported", key)
		case !ok:
		case name != objectName(name) || suffix == ".":
			c.refuse(at, "use lowercase letters, digits and hyphens after the dot", "the label %s has an invalid suffix", key)
		case !hasHost:
			c.refuse(at, "add "+hostLabel+suffix, "the label %s has no effect without a host name", key)
		case base == hostLabel && strings.TrimSpace(labels[key]) != "": // an empty variable disables the route
			routes = append(routes, c.labelRoute(s, labels, suffix))
		}
	}
	return routes
}

func (c *converter) labelRoute(s types.ServiceConfig, labels map[string]string, suffix string) route {
	r := route{
		name: strings.TrimPrefix(suffix, "."), at: c.labelLine(s, hostLabel+suffix),
		port: labels[portLabel+suffix], portKey: portLabel + suffix, tls: cmp.Or(labels[tlsLabel+suffix], "auto"),
	}
	r.annotations = c.authAnnotations(s, labels, suffix)
	if value, ok := labels[reportErrorsLabel+suffix]; ok {
		r.annotations[reportErrorsLabel] = value // the cluster reports invalid values
	}
	path := labels[pathLabel+suffix]
	if path != "" && !strings.HasPrefix(path, "/") {
		c.refuse(c.labelLine(s, pathLabel+suffix), "", "%s: %s must start with /", pathLabel+suffix, quote(path))
	}
	if secret, ok := strings.CutPrefix(r.tls, "secret/"); ok && hostAliasName().MatchString(secret) {
		c.require(c.labelLine(s, tlsLabel+suffix), "secret", secret, "the Secret "+secret+" is named in "+tlsLabel+suffix,
			"skein create secret tls "+secret+" -n "+c.namespace+" --cert FILE --key FILE")
	} else if !slices.Contains([]string{"auto", "acme", "local", "off"}, r.tls) {
		c.refuse(c.labelLine(s, tlsLabel+suffix), `use auto, acme, local, "off" or secret/NAME`, "%s: %s is not valid", tlsLabel+suffix, quote(r.tls))
	}
	for _, host := range strings.FieldsFunc(strings.ToLower(labels[hostLabel+suffix]), func(r rune) bool { return r == ',' || r <= ' ' }) {
		host = strings.TrimSuffix(host, ".")
		if !isHost(host) {
			c.refuse(r.at, "use a DNS name such as shop.example.com; "+portLabel+" and "+pathLabel+" set the port and the path",
				"%s: %s is not a host name", hostLabel+suffix, quote(host))
		}
		if m := (match{host: host, path: path}); !slices.Contains(r.matches, m) {
			r.matches = append(r.matches, m)
		}
	}
	return r
}

func isHost(host string) bool { return hostAliasName().MatchString(strings.TrimPrefix(host, "*.")) }

// ingress adds the Ingress for a route of s, which runs in the Pod of owner.
func (c *converter) ingress(owner, s types.ServiceConfig, r route) {
	if owner.NetworkMode == "host" || owner.NetworkMode == "none" {
		c.refuse(r.at, "remove network_mode", "a service with network_mode: %s cannot have a host name", owner.NetworkMode)
		return
	}
	app := objectName(owner.Name)
	port := c.routePort(s, r)
	c.routed[app] = append(c.routed[app], port)
	backend := networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{
		Name: c.serviceName(app, ""), Port: networkingv1.ServiceBackendPort{Number: toInt32(port)},
	}}

	var spec networkingv1.IngressSpec
	var hosts []string
	for _, m := range r.matches {
		spec.Rules = append(spec.Rules, m.rule(backend))
		if !slices.Contains(hosts, m.host) {
			hosts = append(hosts, m.host)
		}
	}

	annotations := map[string]string{}
	maps.Copy(annotations, r.annotations)
	for key, value := range allLabels(s) {
		if strings.HasPrefix(key, nginxPrefix) {
			annotations[key] = value
		}
	}
	c.routeToAuthService(annotations)
	if secret, ok := strings.CutPrefix(r.tls, "secret/"); ok {
		spec.TLS = []networkingv1.IngressTLS{{Hosts: hosts, SecretName: secret}}
	} else {
		annotations[tlsLabel] = r.tls
	}
	name := strings.TrimSuffix(objectName(s.Name)+"."+r.name, ".") // unique, because service names have no dots
	ingress := &networkingv1.Ingress{ObjectMeta: c.meta(name, c.labels(app)), Spec: spec}
	ingress.Annotations = annotations
	c.put(r.at, "networking.k8s.io/v1", "Ingress", ingress)
}

// rule returns the rule that sends the matching requests to backend.
func (m match) rule(backend networkingv1.IngressBackend) networkingv1.IngressRule {
	path := networkingv1.HTTPIngressPath{Path: cmp.Or(m.path, "/"), PathType: new(networkingv1.PathTypePrefix), Backend: backend}
	if m.exact {
		path.PathType = new(networkingv1.PathTypeExact)
	}

	rule := networkingv1.IngressRule{Host: m.host}
	rule.HTTP = &networkingv1.HTTPIngressRuleValue{Paths: []networkingv1.HTTPIngressPath{path}}
	return rule
}

// routePort returns the container port of a route.
func (c *converter) routePort(s types.ServiceConfig, r route) int {
	if r.port != "" {
		port, err := strconv.ParseUint(r.port, 10, 16)
		if err != nil || port == 0 {
			c.refuse(c.labelLine(s, r.portKey), "use the port that the container listens on", "%s: %s is not a port number", r.portKey, quote(r.port))
		}
		return int(port)
	}
	declared := slices.Clone([]string(s.Expose))
	for _, port := range s.Ports {
		declared = append(declared, strconv.Itoa(int(port.Target))+"/"+strings.ToLower(protocolOf(port)))
	}
	ports := tcpPorts(declared)
	image := c.image(s)
	if image != nil && len(s.Expose) == 0 { // a published port is often not the one for HTTP
		ports = tcpPorts(append(declared, c.image(s, autoupdate.Ports).ExposedPorts...))
	}
	hint := "set the container's HTTP port with the label " + r.portKey
	switch {
	case slices.Contains(ports, 80):
	case len(ports) == 1:
		return ports[0]
	case image == nil:
		c.warn(r.at, "the HTTP port of %s is unknown because its image was not inspected, so port 80 is used; %s", s.Name, hint)
	case len(ports) == 0:
		c.refuse(r.at, hint, "%s has a host name, but no port is declared in the Compose file or in the image", s.Name)
	default:
		c.refuse(r.at, hint, "the HTTP port of %s is ambiguous: the service has several ports, such as %d and %d", s.Name, ports[0], ports[1])
	}
	return 80
}

// tcpPorts returns the distinct TCP ports among entries such as "80" and "53/udp", in order.
func tcpPorts(entries []string) []int {
	var ports []int
	for _, entry := range entries {
		if port, err := strconv.Atoi(strings.TrimSuffix(entry, "/tcp")); err == nil {
			ports = append(ports, port)
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// routerPolicy adds a NetworkPolicy that allows traffic from the router to the routed ports of s.
// It is called only if the project's networks isolate its services.
func (c *converter) routerPolicy(s types.ServiceConfig) {
	app := objectName(s.Name)
	var ports []networkingv1.NetworkPolicyPort
	for _, port := range slices.Compact(slices.Sorted(slices.Values(c.routed[app]))) {
		ports = append(ports, policyPort(toInt32(port), "TCP"))
	}
	if len(ports) == 0 || len(s.Networks) == 0 {
		return
	}
	router := networkingv1.NetworkPolicyPeer{NamespaceSelector: selecting(corev1.LabelMetadataName, "skein-system")}
	rule := networkingv1.NetworkPolicyIngressRule{From: []networkingv1.NetworkPolicyPeer{router}, Ports: ports}
	c.policy(c.sources.at("services", s.Name, "networks"), app+routerSuffix, selecting("app", app), admitting(rule))
}
