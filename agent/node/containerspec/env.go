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

// A place is what the values of a container come from beside its Pod.
type Place struct {
	HostIP   string
	Hostname string                // the machine's
	Left     func(string)          // told of what is left out of an environment; nil: nobody is
	PodIP    string                // the Pod's own; empty: it has none
	MTU      int                   // of its link
	Names    bool                  // the machine answers for the cluster's
	Sources  *PodConfig            // nil: there are none
	Machine  Machine               // what limits are where none are set
	Resolv   func(own bool) string // the machine's resolv.conf; nil: it has none
	Services []*corev1.Service     // those of its namespace, by name, of which it gets variables
}

func (p Place) from() *PodConfig {
	if p.Sources == nil {
		return NewPodConfig(nil, nil)
	}
	return p.Sources
}

// annotationUnsetEnv, followed by a container's name, lists the variables that the container does not
// inherit from its image, separated by spaces. Kubernetes can only override them.
const annotationUnsetEnv = "compose.skein.dev/unset-env."

func environment(pod *corev1.Pod, c *corev1.Container, img image.Config, at Place) (Variables, error) {
	v := Variables{values: map[string]string{}, others: map[string]bool{}}
	v.setOther("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
	v.setOther("HOSTNAME", at.hostOf(pod))
	unset := strings.Fields(pod.Annotations[annotationUnsetEnv+c.Name])
	for _, kv := range img.Env {
		if name, value, ok := strings.Cut(kv, "="); ok && !slices.Contains(unset, name) {
			v.setOther(name, value)
		}
	}
	for _, s := range at.Services {
		for _, kv := range networking.ServiceVariables(s) {
			v.set(kv[0], kv[1])
		}
	}
	for i := range c.EnvFrom {
		if err := v.setAll(pod, c, &c.EnvFrom[i], at); err != nil {
			return v, err
		}
	}
	for _, e := range c.Env {
		if e.ValueFrom == nil {
			v.set(e.Name, v.expand(e.Value))
			continue
		}
		value, there, err := valueFrom(pod, c, e.ValueFrom, at)
		if err != nil {
			return v, fmt.Errorf("variable %s: %w", e.Name, err)
		}
		if there {
			v.set(e.Name, value)
		}
	}
	return v, nil
}

// setAll sets a variable for each key of a ConfigMap or Secret. Those that can be no
// variable are left out, as in Kubernetes, and told.
func (v *Variables) setAll(pod *corev1.Pod, c *corev1.Container, from *corev1.EnvFromSource, at Place) error {
	kind, name, optional := object.KindConfigMap, "", (*bool)(nil)
	switch {
	case from.ConfigMapRef != nil:
		name, optional = from.ConfigMapRef.Name, from.ConfigMapRef.Optional
	case from.SecretRef != nil:
		kind, name, optional = object.KindSecret, from.SecretRef.Name, from.SecretRef.Optional
	}
	src, err := at.from().source(kind, pod, name)
	if errors.Is(err, errNoSource) && isTrue(optional) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("envFrom: %w", err)
	}
	for _, key := range slices.Sorted(maps.Keys(src.GetData())) {
		value := string(src.GetData()[key])
		why := "that cannot be its name"
		if strings.ContainsRune(value, 0) {
			why = "it holds a NUL character; mount it as a file"
		} else if len(validation.IsRelaxedEnvVarName(from.Prefix+key)) == 0 {
			if !utf8.ValidString(value) {
				return fmt.Errorf("envFrom: %w", notUTF8(pod, kind, name, key))
			}
			v.set(from.Prefix+key, value)
			continue
		}
		if at.Left != nil {
			at.Left(fmt.Sprintf("the key %q of %s %q is no variable of container %s: %s", key, kind, writtenName(pod, name), c.Name, why))
		}
	}
	return nil
}

func valueFrom(pod *corev1.Pod, c *corev1.Container, from *corev1.EnvVarSource, at Place) (value string, there bool, err error) {
	switch {
	case from.FieldRef != nil:
		return field(pod, from.FieldRef.FieldPath, at), true, nil
	case from.ResourceFieldRef != nil:
		value, err = resourceField(pod, c, from.ResourceFieldRef, at.Machine)
		return value, true, err
	}
	kind, name, key, optional := object.KindConfigMap, "", "", (*bool)(nil)
	switch {
	case from.ConfigMapKeyRef != nil:
		name, key, optional = from.ConfigMapKeyRef.Name, from.ConfigMapKeyRef.Key, from.ConfigMapKeyRef.Optional
	case from.SecretKeyRef != nil:
		kind, name, key, optional = object.KindSecret, from.SecretKeyRef.Name, from.SecretKeyRef.Key, from.SecretKeyRef.Optional
	}
	body, there, err := at.from().valueOf(pod, kind, name, key, optional)
	switch {
	case err != nil:
	case slices.Contains(body, 0):
		err = fmt.Errorf("the key %q of %s %q holds a NUL character: mount it as a file", key, kind, writtenName(pod, name))
	case !utf8.Valid(body):
		err = notUTF8(pod, kind, name, key)
	}
	return string(body), there, err
}

// notUTF8 is the error for a value that cannot be a variable. runc receives the environment as
// JSON, which would replace each invalid byte with U+FFFD.
func notUTF8(pod *corev1.Pod, kind, name, key string) error {
	return fmt.Errorf("the key %q of %s %q is not valid UTF-8: mount it as a file, or encode it", key, kind, writtenName(pod, name))
}

// resourceField is what a container may use or asks for, in units of the divisor,
// rounded up. Where no limit is set it is what the machine has.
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
		if q = c.Resources.Limits[corev1.ResourceName(name)]; q.IsZero() {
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
