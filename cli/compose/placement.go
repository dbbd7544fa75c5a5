package compose

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
)

const (
	hostnameLabel = "kubernetes.io/hostname"
	archLabel     = "kubernetes.io/arch"
)

// architectures maps the architecture names of Docker and uname to the GOARCH names that nodes
// report.
var architectures = map[string]string{
	"amd64": "amd64", "x86_64": "amd64", "x86-64": "amd64",
	"arm64": "arm64", "aarch64": "arm64",
	"arm": "arm", "armhf": "arm", "armel": "arm", "armv6l": "arm", "armv7l": "arm",
	"386": "386", "i386": "386", "i686": "386",
	"riscv64": "riscv64", "ppc64le": "ppc64le", "s390x": "s390x", "loong64": "loong64", "mips64le": "mips64le",
}

// architectureOf returns the architecture of a platform such as "linux/x86_64" or "arm64". arch is
// "" if the platform does not specify one. ok is false if no Linux node can have the platform.
func architectureOf(platform string) (arch string, ok bool) {
	platform = strings.ToLower(platform)
	if platform == "" || platform == "linux" {
		return "", true
	}
	name, _, _ := strings.Cut(strings.TrimPrefix(platform, "linux/"), "/")
	arch, ok = architectures[name]
	return arch, ok
}

// placement restricts the Pod to the nodes that all of its services allow.
func (p *pod) placement(spec *corev1.PodSpec) {
	var excluded []corev1.NodeSelectorRequirement
	for _, s := range p.group {
		if arch, ok := architectureOf(s.Platform); !ok {
			p.c.refuse(p.at(s, "platform"), "use a Linux platform, such as linux/amd64 or linux/arm64", "platform: %s is not supported", s.Platform)
		} else if arch != "" {
			p.requireLabel(p.at(s, "platform"), archLabel, arch)
		}
		if s.Deploy == nil {
			continue
		}
		for i, constraint := range s.Deploy.Placement.Constraints {
			excluded = append(excluded, p.constrain(p.at(s, "deploy", "placement", "constraints", strconv.Itoa(i)), constraint)...)
		}
		if !p.c.runsOnce(p.group[0]) {
			spec.TopologySpreadConstraints = append(spec.TopologySpreadConstraints, p.spread(s)...)
		}
	}
	if len(excluded) > 0 {
		required := &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchExpressions: excluded}}}
		spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: required}}
	}
}

// requireLabel adds a label to the Pod's node selector.
func (p *pod) requireLabel(at, label, value string) {
	if other, set := p.selector[label]; set && other != value {
		p.c.refuse(at, "remove one of the constraints: a node must satisfy every constraint", "no node can have both %s=%s and %s=%s", label, other, label, value)
	}
	p.selector[label] = value
}

// constrain applies a Swarm placement constraint. An "==" constraint is added to the node selector.
// A "!=" constraint is returned as a match expression.
func (p *pod) constrain(at, constraint string) []corev1.NodeSelectorRequirement {
	key, value, equal := strings.Cut(constraint, "==")
	if !equal {
		key, value, _ = strings.Cut(constraint, "!=")
	}
	key, value = strings.TrimSpace(key), strings.TrimSpace(value)
	label, isLabel := strings.CutPrefix(key, "node.labels.")
	arch := architectures[strings.ToLower(value)]
	switch {
	case isLabel && value != "":
	case (key == "node.hostname" || key == "node.id") && value != "":
		if key == "node.id" {
			p.c.warn(at, `node.id is matched against the node name; run "skein node ls" to list the names`)
		}
		label = hostnameLabel
		value = strings.ToLower(value)
	case key == "node.platform.arch" && arch != "":
		label = archLabel
		value = arch
	case key == "node.platform.os" && value != "" && strings.EqualFold(value, "linux") == equal:
		return nil
	case key == "node.role" && slices.Contains([]string{"manager", "worker"}, strings.ToLower(value)):
		if strings.EqualFold(value, "manager") != equal {
			p.c.warn(at, "%s is ignored: all nodes have the same role; select nodes with node.labels.KEY", quote(constraint))
		}
		return nil
	default:
		p.c.refuse(at, "use node.hostname == NAME, node.labels.KEY == VALUE or node.platform.arch == ARCH", "the constraint %s is not supported", quote(constraint))
		return nil
	}

	p.choosesNodes = p.choosesNodes || label != archLabel
	if equal {
		p.requireLabel(at, label, value)
		return nil
	}
	return []corev1.NodeSelectorRequirement{{Key: label, Operator: corev1.NodeSelectorOpNotIn, Values: []string{value}}}
}

// spread returns the topology spread constraints for max_replicas_per_node and preferences.
func (p *pod) spread(s types.ServiceConfig) []corev1.TopologySpreadConstraint {
	var out []corev1.TopologySpreadConstraint
	replicas := selecting("app", p.app)
	if limit := s.Deploy.Placement.MaxReplicas; limit > 0 {
		// If there are fewer nodes than minDomains, the skew is measured from zero. maxSkew then
		// limits the number of Pods per node.
		out = append(out, corev1.TopologySpreadConstraint{
			MaxSkew: int32(min(limit, math.MaxInt32)), MinDomains: new(int32(math.MaxInt32)), TopologyKey: hostnameLabel,
			WhenUnsatisfiable: corev1.DoNotSchedule, LabelSelector: replicas,
		})
	}
	for i, preference := range s.Deploy.Placement.Preferences {
		label, ok := strings.CutPrefix(preference.Spread, "node.labels.")
		if !ok {
			p.c.warn(p.at(s, "deploy", "placement", "preferences", strconv.Itoa(i)), "spread: %s is ignored: use node.labels.KEY", preference.Spread)
			continue
		}
		out = append(out, corev1.TopologySpreadConstraint{MaxSkew: 1, TopologyKey: label, WhenUnsatisfiable: corev1.ScheduleAnyway, LabelSelector: replicas})
	}
	return out
}

func selectNode(spec *corev1.PodSpec, node string) {
	if spec.NodeSelector == nil {
		spec.NodeSelector = map[string]string{}
	}
	spec.NodeSelector[hostnameLabel] = node
}

func preferNode(spec *corev1.PodSpec, node string) {
	if spec.Affinity == nil {
		spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{}}
	}

	isNode := corev1.NodeSelectorRequirement{Key: hostnameLabel, Operator: corev1.NodeSelectorOpIn, Values: []string{node}}
	spec.Affinity.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution = []corev1.PreferredSchedulingTerm{
		{Weight: 100, Preference: corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{isNode}}},
	}
}
