package networking

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// ServiceKind describes Services.
func ServiceKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Service", APIVersion: "v1", Short: "svc", Namespaced: true, Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteAtOnce, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing, Without: "Selectable PodTemplate Scale Index RestoreStatus",
		Fields: serviceRules,
	}, kind.Parts[corev1.Service]{
		Columns: serviceColumns, Default: defaultService, Validate: validateService, Immutable: immutableService, Health: serviceHealth, Explain: explainService,
		Spec:   func(s *corev1.Service) any { return &s.Spec },
		Status: func(next, old *corev1.Service) { next.Status = old.Status },
	})
}

// AnnotationPublish lists the ports of a lab's host that are forwarded to a Service, such as "8080"
// or "8080:http,8443:443".
const AnnotationPublish = "skein.dev/publish"

// The node port range, as in Kubernetes.
const (
	NodePortFirst = 30000
	NodePortLast  = 32767
)

var serviceRules = []schema.Rule{
	schema.Accept(
		"spec.type", "spec.selector", "spec.clusterIP", "spec.clusterIPs", "spec.ipFamilies", "spec.externalName", "spec.sessionAffinity",
		"spec.internalTrafficPolicy", "spec.externalTrafficPolicy", "spec.publishNotReadyAddresses",
		"spec.ports.name", "spec.ports.protocol", "spec.ports.port", "spec.ports.targetPort", "spec.ports.nodePort", "spec.ports.appProtocol",
	),
	schema.IgnoreUnless("spec.ipFamilyPolicy", []string{"SingleStack"}, "only IPv4 is supported"),
	schema.IgnoreUnless("spec.sessionAffinityConfig.clientIP.timeoutSeconds", []string{"10800"}, "a client stays with its Pod for as long as the Pod is ready"),
	schema.Accept("spec.externalIPs", "spec.loadBalancerIP", "spec.loadBalancerSourceRanges", "spec.loadBalancerClass", "spec.allocateLoadBalancerNodePorts"),
	schema.IgnoreUnless("spec.healthCheckNodePort", []string{"0"}, "status.loadBalancer lists the nodes that run one of the Service's Pods"),
	schema.Ignore("requests are spread across all Pods; use internalTrafficPolicy: Local to keep them on the client's node", "spec.trafficDistribution"),
	schema.ClusterSets("status"),
}

func defaultService(s *corev1.Service) {
	spec := &s.Spec
	if spec.Type == "" {
		spec.Type = corev1.ServiceTypeClusterIP
	}
	if spec.SessionAffinity == "" {
		spec.SessionAffinity = corev1.ServiceAffinityNone
	}
	if spec.SessionAffinity == corev1.ServiceAffinityClientIP {
		schema.SetDefault(&spec.SessionAffinityConfig, corev1.SessionAffinityConfig{})
		schema.SetDefault(&spec.SessionAffinityConfig.ClientIP, corev1.ClientIPConfig{})
		schema.SetDefault(&spec.SessionAffinityConfig.ClientIP.TimeoutSeconds, corev1.DefaultClientIPServiceAffinitySeconds)
	}
	for i := range spec.Ports {
		p := &spec.Ports[i]
		if p.Protocol == "" {
			p.Protocol = corev1.ProtocolTCP
		}
		if p.TargetPort == (intstr.IntOrString{}) || p.TargetPort == intstr.FromString("") {
			p.TargetPort = intstr.FromInt32(p.Port)
		}
	}
	if spec.Type == corev1.ServiceTypeExternalName {
		return
	}
	schema.SetDefault(&spec.InternalTrafficPolicy, corev1.ServiceInternalTrafficPolicyCluster)
	schema.SetDefault(&spec.IPFamilyPolicy, corev1.IPFamilyPolicySingleStack)
	if len(spec.IPFamilies) == 0 {
		spec.IPFamilies = []corev1.IPFamily{corev1.IPv4Protocol}
	}
	if HasNodePorts(spec) && spec.ExternalTrafficPolicy == "" {
		spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyCluster
	}
	if spec.Type == corev1.ServiceTypeLoadBalancer {
		schema.SetDefault(&spec.AllocateLoadBalancerNodePorts, true)
	}
	if spec.ClusterIP == "" && len(spec.ClusterIPs) == 1 {
		spec.ClusterIP = spec.ClusterIPs[0]
	}
	if spec.ClusterIP != "" && len(spec.ClusterIPs) == 0 {
		spec.ClusterIPs = []string{spec.ClusterIP}
	}
}

// Headless reports whether a Service has no cluster IP, so that its name resolves to its Pods.
func Headless(s *corev1.Service) bool { return s.Spec.ClusterIP == corev1.ClusterIPNone }

// Selects reports whether a Service selects Pods with these labels. A Service without a selector
// selects none.
func Selects(s *corev1.Service, labels map[string]string) bool {
	for key, want := range s.Spec.Selector {
		if got, ok := labels[key]; !ok || got != want {
			return false
		}
	}
	return len(s.Spec.Selector) > 0
}

func validateService(p *schema.Problems, s *corev1.Service) {
	spec := &s.Spec
	p.Each("metadata.name", s.Name, validation.IsDNS1035Label(s.Name))
	p.Labels(spec.Selector, "spec.selector")
	validateServiceType(p, spec)
	if !AllPorts(s) {
		validateServicePorts(p, spec)
	}
	validateAllPorts(p, s)
	p.OneOf("spec.sessionAffinity", string(spec.SessionAffinity), "None", "ClientIP")
	if spec.SessionAffinity != corev1.ServiceAffinityClientIP && spec.SessionAffinityConfig != nil {
		p.Hint("spec.sessionAffinityConfig", "remove it, or set sessionAffinity: ClientIP", "has no effect without session affinity")
	}
	if policy := spec.IPFamilyPolicy; policy != nil && *policy != corev1.IPFamilyPolicySingleStack && *policy != corev1.IPFamilyPolicyPreferDualStack {
		p.Hint("spec.ipFamilyPolicy", "only IPv4 is supported", "the string %q is not supported; use SingleStack", schema.Clip(string(*policy)))
	}
	if policy := spec.InternalTrafficPolicy; policy != nil {
		p.OneOf("spec.internalTrafficPolicy", string(*policy), "Cluster", "Local")
	}
	if policy := spec.ExternalTrafficPolicy; policy != "" {
		p.OneOf("spec.externalTrafficPolicy", string(policy), "Cluster", "Local")
		if spec.Type == corev1.ServiceTypeClusterIP && len(spec.ExternalIPs) == 0 || spec.Type == corev1.ServiceTypeExternalName {
			p.Hint("spec.externalTrafficPolicy", "remove it, or set type: NodePort", "a Service of type %s receives no external traffic", spec.Type)
		}
	}
	validateLoadBalancer(p, spec)
	validateNames(p, s)
	if text, ok := s.Annotations[AnnotationPublish]; ok {
		if _, err := Published(s); err != nil {
			p.Hint(schema.Keyed("metadata.annotations", AnnotationPublish), "use HOST_PORT or HOST_PORT:SERVICE_PORT, such as 8080 or 8080:http,8443:443", "%q: %v", schema.Clip(text), err)
		}
	}
}

func validateServiceType(p *schema.Problems, spec *corev1.ServiceSpec) {
	switch spec.Type {
	case corev1.ServiceTypeClusterIP, corev1.ServiceTypeNodePort, corev1.ServiceTypeLoadBalancer:
		validateServiceAddress(p, spec)
	case corev1.ServiceTypeExternalName:
		if spec.ExternalName == "" {
			p.Hint("spec.externalName", "set it to the DNS name that the Service should resolve to", "is required")
			return
		}
		p.Each("spec.externalName", spec.ExternalName, validation.IsDNS1123Subdomain(strings.TrimSuffix(spec.ExternalName, ".")))
		if spec.ClusterIP != "" || len(spec.ClusterIPs) > 0 {
			p.Hint("spec.clusterIP", "remove it", "not allowed on a Service of type ExternalName")
		}
		return
	default:
		p.Add("spec.type", "%q: must be ClusterIP, NodePort, LoadBalancer or ExternalName", schema.Clip(string(spec.Type)))
	}
	if spec.ExternalName != "" {
		p.Hint("spec.externalName", "remove it, or set type: ExternalName", "is only valid for type ExternalName")
	}
}

func validateServiceAddress(p *schema.Problems, spec *corev1.ServiceSpec) {
	if len(spec.ClusterIPs) > 1 || len(spec.ClusterIPs) == 1 && spec.ClusterIPs[0] != spec.ClusterIP {
		p.Add("spec.clusterIPs", "must have one address, equal to clusterIP")
	}
	for i, family := range spec.IPFamilies {
		if family != corev1.IPv4Protocol || i > 0 {
			p.Add(schema.Indexed("spec.ipFamilies", i), "%q: only IPv4 is supported", schema.Clip(string(family)))
		}
	}
	switch addr, err := netip.ParseAddr(spec.ClusterIP); {
	case spec.ClusterIP == "":
	case spec.ClusterIP == corev1.ClusterIPNone:
		if spec.Type != corev1.ServiceTypeClusterIP {
			p.Add("spec.clusterIP", "cannot be None for a Service of type %s", spec.Type)
		}
	case err != nil || !addr.Is4():
		p.Hint("spec.clusterIP", "omit it to let the cluster choose one", "%q is not an IPv4 address", schema.Clip(spec.ClusterIP))
	}
}

func validateServicePorts(p *schema.Problems, spec *corev1.ServiceSpec) {
	if len(spec.Ports) == 0 && spec.ClusterIP != corev1.ClusterIPNone && spec.Type != corev1.ServiceTypeExternalName {
		p.Hint("spec.ports", "add a port, or set clusterIP: None to make the Service headless", "is required")
	}
	names := map[string]bool{}
	numbers := map[string]bool{}
	nodePorts := map[string]bool{}
	for i := range spec.Ports {
		port := &spec.Ports[i]
		path := schema.Indexed("spec.ports", i)
		p.Between(path+".port", int64(port.Port), 1, 65535)
		p.OneOf(path+".protocol", string(port.Protocol), "TCP", "UDP")
		switch {
		case port.Name == "" && len(spec.Ports) > 1:
			p.Add(path+".name", "is required when there is more than one port")
		case port.Name != "":
			p.Each(path+".name", port.Name, validation.IsDNS1123Label(port.Name))
			if names[port.Name] {
				p.Add(path+".name", "duplicate port name %q", schema.Clip(port.Name))
			}
			names[port.Name] = true
		}
		key := fmt.Sprintf("%d/%s", port.Port, port.Protocol)
		if numbers[key] {
			p.Add(path+".port", "duplicate port %s", key)
		}
		numbers[key] = true
		if port.TargetPort.Type == intstr.String {
			p.Each(path+".targetPort", port.TargetPort.StrVal, validation.IsValidPortName(port.TargetPort.StrVal))
		} else {
			p.Between(path+".targetPort", int64(port.TargetPort.IntVal), 1, 65535)
		}
		if port.AppProtocol != nil {
			p.Each(path+".appProtocol", *port.AppProtocol, validation.IsQualifiedName(*port.AppProtocol))
		}
		if port.NodePort == 0 {
			continue
		}
		if spec.Type == corev1.ServiceTypeClusterIP || spec.Type == corev1.ServiceTypeExternalName {
			p.Hint(path+".nodePort", "remove it, or set type: NodePort", "not allowed on a Service of type %s", spec.Type)
		}
		p.Between(path+".nodePort", int64(port.NodePort), NodePortFirst, NodePortLast)
		key = fmt.Sprintf("%d/%s", port.NodePort, port.Protocol)
		if nodePorts[key] {
			p.Add(path+".nodePort", "duplicate port %s", key)
		}
		nodePorts[key] = true
	}
}

// A Publication forwards a port of a lab's host to a Service port.
type Publication struct {
	Host int32 // port on the lab's host
	Port corev1.ServicePort
}

// Published parses AnnotationPublish. Each entry is a host port, optionally followed by the number
// or name of a Service port. The default is the Service's first TCP port.
func Published(s *corev1.Service) ([]Publication, error) {
	text := s.Annotations[AnnotationPublish]
	if text == "" {
		return nil, nil
	}
	if s.Spec.Type == corev1.ServiceTypeExternalName || Headless(s) {
		return nil, errors.New("a Service without a cluster IP cannot be published")
	}
	var out []Publication
	for entry := range strings.SplitSeq(text, ",") {
		host, target, named := strings.Cut(strings.TrimSpace(entry), ":")
		n, err := strconv.ParseUint(host, 10, 16)
		if err != nil || n == 0 {
			return nil, fmt.Errorf("%q is not a valid port", schema.Clip(host))
		}
		if slices.ContainsFunc(out, func(p Publication) bool { return uint64(p.Host) == n }) {
			return nil, fmt.Errorf("duplicate port %d", n)
		}
		i := slices.IndexFunc(s.Spec.Ports, func(p corev1.ServicePort) bool {
			return p.Protocol == corev1.ProtocolTCP && (!named || p.Name == target || strconv.Itoa(int(p.Port)) == target)
		})
		switch {
		case i < 0 && named:
			return nil, fmt.Errorf("the Service has no TCP port %s", schema.Clip(target))
		case i < 0:
			return nil, errors.New("the Service has no TCP port")
		}
		out = append(out, Publication{Host: int32(n), Port: s.Spec.Ports[i]})
	}
	return out, nil
}

// KeepService copies from old to next the values that the cluster allocated and that a manifest
// omits.
func KeepService(next, old *corev1.Service) {
	next.Status = old.Status
	same := next.Spec.Type != corev1.ServiceTypeExternalName && old.Spec.Type != corev1.ServiceTypeExternalName
	KeepAllPorts(next, old)
	if same && next.Spec.ClusterIP == "" && !gainsAddress(next, old) {
		next.Spec.ClusterIP = old.Spec.ClusterIP
		next.Spec.ClusterIPs = old.Spec.ClusterIPs
	}
	if Balanced(next) && Balanced(old) && next.Spec.LoadBalancerIP == "" && !AwaitsPool(old, old.Spec.LoadBalancerIP) {
		next.Spec.LoadBalancerIP = old.Spec.LoadBalancerIP
	}
	if !HasNodePorts(&next.Spec) || next.Spec.AllocateLoadBalancerNodePorts != nil && !*next.Spec.AllocateLoadBalancerNodePorts {
		return
	}
	for i := range next.Spec.Ports {
		p := &next.Spec.Ports[i]
		j := slices.IndexFunc(old.Spec.Ports, func(o corev1.ServicePort) bool { return o.Port == p.Port && o.Protocol == p.Protocol })
		if p.NodePort == 0 && j >= 0 {
			p.NodePort = old.Spec.Ports[j].NodePort
		}
	}
}

// external reports whether a Service can receive traffic from outside the cluster.
func external(spec *corev1.ServiceSpec) bool {
	return HasNodePorts(spec) || spec.Type != corev1.ServiceTypeExternalName && len(spec.ExternalIPs) > 0
}

// DropService clears the fields that no longer apply after a patch changes the type or session
// affinity, unless the patch also changed those fields. Otherwise users would have to clear each
// field by hand to change the type.
func DropService(next, old *corev1.Service) {
	if next.Spec.SessionAffinity == corev1.ServiceAffinityNone && old.Spec.SessionAffinity == corev1.ServiceAffinityClientIP {
		next.Spec.SessionAffinityConfig = nil
	}
	if external(&old.Spec) && !external(&next.Spec) && next.Spec.ExternalTrafficPolicy == old.Spec.ExternalTrafficPolicy {
		next.Spec.ExternalTrafficPolicy = ""
	}
	if next.Spec.Type == old.Spec.Type {
		return
	}
	dropLoadBalancer(next, old)
	if HasNodePorts(&old.Spec) && !HasNodePorts(&next.Spec) {
		for i := range next.Spec.Ports {
			p := &next.Spec.Ports[i]
			if slices.ContainsFunc(old.Spec.Ports, func(o corev1.ServicePort) bool { return o.NodePort == p.NodePort }) {
				p.NodePort = 0
			}
		}
	}
	switch corev1.ServiceTypeExternalName {
	case next.Spec.Type:
		if next.Spec.ClusterIP == old.Spec.ClusterIP {
			next.Spec.ClusterIP = ""
			next.Spec.ClusterIPs = nil
		}
	case old.Spec.Type:
		if next.Spec.ExternalName == old.Spec.ExternalName {
			next.Spec.ExternalName = ""
		}
	}
}

func immutableService(next, old *corev1.Service, p *schema.Problems) {
	if old.Spec.ClusterIP != "" && next.Spec.ClusterIP != old.Spec.ClusterIP && next.Spec.Type != corev1.ServiceTypeExternalName && !gainsAddress(next, old) {
		p.Hint("spec.clusterIP", "delete the Service and apply it again", "cannot be changed from %s", old.Spec.ClusterIP)
	}
	immutableLoadBalancer(next, old, p)
}

var serviceColumns = []kind.ColumnOf[corev1.Service]{
	kind.NameColumn[corev1.Service](),
	{Name: "Type", Cell: func(s *corev1.Service, _ *kind.TableOptions) string { return string(s.Spec.Type) }},
	{Name: "Cluster-IP", Cell: func(s *corev1.Service, _ *kind.TableOptions) string { return kind.OrNone(s.Spec.ClusterIP) }},
	{Name: "External-IP", Kubernetes: kubernetesExternalIP},
	{Name: "Port(s)", Kubernetes: kubernetesPorts, Cell: func(s *corev1.Service, _ *kind.TableOptions) string { return kind.OrNone(servicePortText(s)) }},
	{Name: "Published", Wide: true, SkeinOnly: true, Cell: func(s *corev1.Service, _ *kind.TableOptions) string {
		return kind.OrNone(s.Annotations[AnnotationPublish])
	}},
	kind.AgeColumn[corev1.Service](),
	{Name: "Selector", Wide: true, Cell: func(s *corev1.Service, _ *kind.TableOptions) string {
		return kind.OrNone(labels.Set(s.Spec.Selector).String())
	}},
	// Last, because scripts may rely on the positions of the older columns.
	{Name: "External-IP", SkeinOnly: true, Cell: func(s *corev1.Service, _ *kind.TableOptions) string { return externalText(s) }},
}

// servicePortText formats ports as kubectl does: 80:30080/TCP.
func servicePortText(s *corev1.Service) string {
	if AllPorts(s) {
		return "all"
	}
	return portList(s)
}

func portList(s *corev1.Service) string {
	var out []string
	for _, p := range s.Spec.Ports {
		text := strconv.Itoa(int(p.Port))
		if p.NodePort > 0 {
			text += ":" + strconv.Itoa(int(p.NodePort))
		}
		out = append(out, text+"/"+string(p.Protocol))
	}
	return strings.Join(out, ",")
}

func kubernetesExternalIP(s *corev1.Service, _ *kind.TableOptions) string {
	if s.Spec.Type == corev1.ServiceTypeExternalName {
		return s.Spec.ExternalName
	}
	var out []string
	if s.Spec.Type == corev1.ServiceTypeLoadBalancer {
		for _, ingress := range s.Status.LoadBalancer.Ingress {
			out = append(out, cmp.Or(ingress.IP, ingress.Hostname))
		}
		if len(out)+len(s.Spec.ExternalIPs) == 0 {
			return "<pending>"
		}
	}
	return kind.OrNone(strings.Join(append(out, s.Spec.ExternalIPs...), ","))
}

func kubernetesPorts(s *corev1.Service, _ *kind.TableOptions) string { return kind.OrNone(portList(s)) }
