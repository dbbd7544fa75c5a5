package networking

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

// Annotations of the Service of a Compose service.
const (
	// AnnotationAllPorts, if "true", makes the cluster IP forward every port and protocol.
	AnnotationAllPorts = "skein.dev/all-ports"
	// AnnotationNetworkNames lists the Service's names on Compose networks, as NETWORK/NAME.
	AnnotationNetworkNames = "compose.skein.dev/names"
	// AnnotationNetworkAddresses lists the Service's fixed addresses, as NETWORK/ADDRESS. They
	// apply only to Pods of the same namespace.
	AnnotationNetworkAddresses = "compose.skein.dev/addresses"
	// AnnotationReplicaPrefix gives the Nth Pod the name PREFIX-N on each of the Service's Compose
	// networks.
	AnnotationReplicaPrefix = "compose.skein.dev/replica-prefix"
)

// labelPartOf is set on every object of a Compose project. Its value is the name of the namespace.
const labelPartOf = "app.kubernetes.io/part-of"

// AllPorts reports whether the cluster IP of a Service forwards every port and protocol.
func AllPorts(s *corev1.Service) bool { return s.Annotations[AnnotationAllPorts] == "true" }

// A Membership describes a Service on one Compose network.
type Membership struct {
	Names []string
	Addr  netip.Addr // zero if the Service has no fixed address on the network
}

// Memberships parses the Compose networks of a Service, keyed by network name.
func Memberships(s *corev1.Service) (map[string]Membership, error) {
	names := podspec.SplitList(s.Annotations[AnnotationNetworkNames])
	if len(names) > podspec.MaxComposeNames {
		return nil, fmt.Errorf("%s has more than %d names", AnnotationNetworkNames, podspec.MaxComposeNames)
	}
	out := map[string]Membership{}
	for _, entry := range names {
		network, name, _ := strings.Cut(entry, "/")
		if !podspec.IsComposeName(network) || !podspec.IsComposeName(name) {
			return nil, fmt.Errorf("%s has an invalid entry %q: must be NETWORK/NAME", AnnotationNetworkNames, schema.Clip(entry))
		}
		out[network] = Membership{Names: append(out[network].Names, name)}
	}
	for _, entry := range podspec.SplitList(s.Annotations[AnnotationNetworkAddresses]) {
		network, text, _ := strings.Cut(entry, "/")
		m, member := out[network]
		if !member {
			return nil, fmt.Errorf("%s has the entry %q, but the Service has no name on that network", AnnotationNetworkAddresses, schema.Clip(entry))
		}
		var err error
		if m.Addr, err = parseFixedAddress(text); err != nil {
			return nil, fmt.Errorf("%s has an invalid entry %q: %w", AnnotationNetworkAddresses, schema.Clip(entry), err)
		}
		out[network] = m
	}
	return out, nil
}

func parseFixedAddress(text string) (netip.Addr, error) {
	addr, err := netip.ParseAddr(text)
	if err != nil || !addr.Is4() || !addr.IsGlobalUnicast() {
		return addr, errors.New("must be a unicast IPv4 address")
	}
	return addr, nil
}

func validateAllPorts(p *schema.Problems, s *corev1.Service) {
	if !AllPorts(s) {
		return
	}
	if spec := &s.Spec; spec.Type != corev1.ServiceTypeClusterIP || Headless(s) || len(spec.Ports)+len(spec.ExternalIPs) > 0 || len(spec.Selector) == 0 {
		p.Add(schema.Keyed("metadata.annotations", AnnotationAllPorts), "requires type ClusterIP with a selector, and no ports, externalIPs or clusterIP: None")
	}
	if _, err := Memberships(s); err != nil {
		p.Add("metadata.annotations", "%v", err)
	}
	if prefix := s.Annotations[AnnotationReplicaPrefix]; prefix != "" && !podspec.IsComposeName(prefix) {
		p.Add(schema.Keyed("metadata.annotations", AnnotationReplicaPrefix), "%q is not a valid name", schema.Clip(prefix))
	}
}

// KeepAllPorts preserves the cluster IP of a Compose service when the restore of an old snapshot writes
// the Service as headless. Running programs may have cached that address.
func KeepAllPorts(next, old *corev1.Service) {
	if AllPorts(old) && Headless(next) && len(next.Spec.Ports) == 0 && next.Labels[labelPartOf] == next.Namespace {
		next.Spec.ClusterIP = old.Spec.ClusterIP
		next.Spec.ClusterIPs = old.Spec.ClusterIPs
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, AnnotationAllPorts, "true")
	}
}

// gainsAddress reports whether an update converts a headless Service into one that forwards all
// ports.
func gainsAddress(next, old *corev1.Service) bool { return Headless(old) && AllPorts(next) }
