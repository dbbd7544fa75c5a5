package workloads

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/schema"
)

// warnRepeatedEntries warns about the repeated list entries that kube-apiserver warns about. Patches
// and server-side apply cannot tell such entries apart.
func warnRepeatedEntries(spec *corev1.PodSpec) (out []string) {
	all := slices.Concat(spec.InitContainers, spec.Containers)
	for i := range all {
		c := &all[i]
		for _, name := range hiddenVariables(c.Env) {
			out = append(out, fmt.Sprintf("container %s lists the variable %s twice; the last value hides the previous definition", c.Name, name))
		}
		for _, port := range repeated(c.Ports, describePort) {
			out = append(out, fmt.Sprintf("container %s lists the port %s twice", c.Name, port))
		}
	}

	for _, ip := range repeated(spec.HostAliases, func(a corev1.HostAlias) string { return a.IP }) {
		out = append(out, fmt.Sprintf("hostAliases lists the address %s twice; list all of its names in one entry", ip))
	}
	for _, name := range repeated(spec.ImagePullSecrets, func(r corev1.LocalObjectReference) string { return r.Name }) {
		out = append(out, fmt.Sprintf("imagePullSecrets lists %q twice", schema.Clip(name)))
	}
	return out
}

// hiddenVariables returns the variables that are defined again without extending the earlier value.
func hiddenVariables(env []corev1.EnvVar) (names []string) {
	seen := map[string]bool{}
	for _, e := range env {
		reference := "$(" + e.Name + ")"
		extends := e.Value != reference && strings.Contains(e.Value, reference)
		if seen[e.Name] && !extends {
			names = append(names, e.Name)
		}
		seen[e.Name] = true
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// describePort distinguishes the entries that publish one container port in several places.
func describePort(p corev1.ContainerPort) string {
	text := fmt.Sprintf("%d/%s", p.ContainerPort, cmp.Or(p.Protocol, corev1.ProtocolTCP))
	if p.HostPort != 0 {
		text += fmt.Sprintf(" (host port %s:%d)", p.HostIP, p.HostPort)
	}
	return text
}

// repeated returns the keys that several items of a list have.
func repeated[T any](list []T, keyOf func(T) string) (keys []string) {
	counts := map[string]int{}
	for _, item := range list {
		key := keyOf(item)
		counts[key]++
		if counts[key] == 2 {
			keys = append(keys, key)
		}
	}
	return keys
}

// warnUnusablePullSecrets warns about image pull Secrets that cannot exist.
func warnUnusablePullSecrets(spec *corev1.PodSpec) (out []string) {
	for i, ref := range spec.ImagePullSecrets {
		switch {
		case ref.Name == "":
			out = append(out, fmt.Sprintf("imagePullSecrets[%d] is ignored, because it has no name", i))
		case len(validation.IsDNS1123Subdomain(ref.Name)) > 0:
			out = append(out, fmt.Sprintf("imagePullSecrets[%d] has no effect, because no Secret can have the name %q", i, schema.Clip(ref.Name)))
		}
	}
	return out
}
