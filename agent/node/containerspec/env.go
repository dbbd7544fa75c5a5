package containerspec

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/runtime/image"
)

// NodeContext holds the inputs to a container spec that do not come from the Pod.
type NodeContext struct {
	HostIP       string
	Hostname     string                        // the host's name
	OnSkippedKey func(string)                  // reports a key omitted from the environment; may be nil
	PodIP        string                        // empty if the Pod has no address of its own
	MTU          int                           // MTU of the Pod's interface
	ClusterDNS   bool                          // the node serves cluster DNS
	Sources      *PodConfig                    // may be nil
	Machine      Machine                       // provides the defaults for unset limits
	Resolv       func(hostNetwork bool) string // returns the host's resolv.conf; nil if it has none
	Services     []*corev1.Service             // Services in the Pod's namespace, sorted by name

	EnforcesSELinux func() bool // reports whether the host enforces SELinux; may be nil
}

func (p NodeContext) sources() *PodConfig {
	if p.Sources == nil {
		return NewPodConfig(nil, nil)
	}
	return p.Sources
}

// annotationUnsetEnv, followed by a container's name, lists the variables that the container does
// not inherit from its image, separated by spaces. A Kubernetes Pod spec can override an image's
// variables but cannot unset them.
const annotationUnsetEnv = "compose.skein.dev/unset-env."

func environment(pod *corev1.Pod, c *corev1.Container, img image.Config, node NodeContext) (Variables, error) {
	v := Variables{values: map[string]string{}, inherited: map[string]bool{}}
	v.setInherited("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
	v.setInherited("HOSTNAME", node.hostname(pod))
	unset := strings.Fields(pod.Annotations[annotationUnsetEnv+c.Name])
	for _, kv := range img.Env {
		if name, value, ok := strings.Cut(kv, "="); ok && !slices.Contains(unset, name) {
			v.setInherited(name, value)
		}
	}
	for _, s := range node.Services {
		for _, kv := range networking.ServiceVariables(s) {
			v.set(kv[0], kv[1])
		}
	}
	for i := range c.EnvFrom {
		if err := v.setAll(pod, c, &c.EnvFrom[i], node); err != nil {
			return v, err
		}
	}
	for _, e := range c.Env {
		if e.ValueFrom == nil {
			v.set(e.Name, v.expand(e.Value))
			continue
		}
		value, found, err := valueFrom(pod, c, e.ValueFrom, node)
		if err != nil {
			return v, fmt.Errorf("variable %s: %w", e.Name, err)
		}
		if found {
			v.set(e.Name, value)
		}
	}
	return v, nil
}

// setAll sets a variable for each key of a ConfigMap or Secret. As in Kubernetes, keys that cannot
// be variables are skipped and reported.
func (v *Variables) setAll(pod *corev1.Pod, c *corev1.Container, from *corev1.EnvFromSource, node NodeContext) error {
	kind := object.KindConfigMap
	name := ""
	var optional *bool
	switch {
	case from.ConfigMapRef != nil:
		name = from.ConfigMapRef.Name
		optional = from.ConfigMapRef.Optional
	case from.SecretRef != nil:
		kind = object.KindSecret
		name = from.SecretRef.Name
		optional = from.SecretRef.Optional
	}
	src, err := node.sources().source(kind, pod, name)
	if errors.Is(err, errNoSource) && isTrue(optional) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("envFrom: %w", err)
	}
	for _, key := range slices.Sorted(maps.Keys(src.GetData())) {
		value := string(src.GetData()[key])
		why := "it is not a valid variable name"
		if strings.ContainsRune(value, 0) {
			why = "its value contains a NUL character; mount it as a file"
		} else if len(validation.IsRelaxedEnvVarName(from.Prefix+key)) == 0 {
			if !utf8.ValidString(value) {
				return fmt.Errorf("envFrom: %w", notUTF8(pod, kind, name, key))
			}
			v.set(from.Prefix+key, value)
			continue
		}
		if node.OnSkippedKey != nil {
			node.OnSkippedKey(fmt.Sprintf("key %q of %s %q was omitted from the environment of container %s: %s", key, kind, manifestName(pod, name), c.Name, why))
		}
	}
	return nil
}

func valueFrom(pod *corev1.Pod, c *corev1.Container, from *corev1.EnvVarSource, node NodeContext) (value string, found bool, err error) {
	switch {
	case from.FieldRef != nil:
		return field(pod, from.FieldRef.FieldPath, node), true, nil
	case from.ResourceFieldRef != nil:
		value, err = resourceField(pod, c, from.ResourceFieldRef, node.Machine)
		return value, true, err
	}
	kind := object.KindConfigMap
	name := ""
	key := ""
	var optional *bool
	switch {
	case from.ConfigMapKeyRef != nil:
		name = from.ConfigMapKeyRef.Name
		key = from.ConfigMapKeyRef.Key
		optional = from.ConfigMapKeyRef.Optional
	case from.SecretKeyRef != nil:
		kind = object.KindSecret
		name = from.SecretKeyRef.Name
		key = from.SecretKeyRef.Key
		optional = from.SecretKeyRef.Optional
	}
	body, found, err := node.sources().keyValue(pod, kind, name, key, optional)
	switch {
	case err != nil:
	case slices.Contains(body, 0):
		err = fmt.Errorf("key %q of %s %q contains a NUL character: mount it as a file", key, kind, manifestName(pod, name))
	case !utf8.Valid(body):
		err = notUTF8(pod, kind, name, key)
	}
	return string(body), found, err
}

// notUTF8 returns the error for a value that cannot be an environment variable because it is not
// valid UTF-8. runc receives the environment as JSON, and encoding it would replace each invalid
// byte with U+FFFD.
func notUTF8(pod *corev1.Pod, kind, name, key string) error {
	return fmt.Errorf("key %q of %s %q is not valid UTF-8: mount it as a file, or encode it", key, kind, manifestName(pod, name))
}

// resourceField returns a container's request or limit in units of the divisor, rounded up. An
// unset limit defaults to the node's capacity.
func resourceField(pod *corev1.Pod, c *corev1.Container, ref *corev1.ResourceFieldSelector, m Machine) (string, error) {
	if ref.ContainerName != "" {
		c = ContainerNamed(pod, ref.ContainerName)
	}
	if c == nil {
		return "", fmt.Errorf("resourceFieldRef: the Pod has no container %q", ref.ContainerName)
	}
	list, name, _ := strings.Cut(ref.Resource, ".")
	q := c.Resources.Requests[corev1.ResourceName(name)]
	if list == "limits" {
		q = c.Resources.Limits[corev1.ResourceName(name)]
		if q.IsZero() {
			switch name {
			case "cpu":
				q = *resource.NewMilliQuantity(m.CPUMilli, resource.DecimalSI)
			case "memory":
				q = *resource.NewQuantity(m.MemoryBytes, resource.BinarySI)
			}
		}
	}
	divisor := ref.Divisor
	if divisor.IsZero() {
		divisor = resource.MustParse("1")
	}
	if name == "cpu" {
		d := max(divisor.MilliValue(), 1)
		return strconv.FormatInt((q.MilliValue()+d-1)/d, 10), nil
	}
	d := max(divisor.Value(), 1)
	return strconv.FormatInt((q.Value()+d-1)/d, 10), nil
}
