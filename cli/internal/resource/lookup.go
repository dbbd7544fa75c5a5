package resource

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/output"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// TrimKind strips the "KIND/" prefix from a name. It cuts at the first slash, because image names
// contain slashes.
func TrimKind(line string) string {
	_, name, ok := strings.Cut(line, "/")
	if !ok {
		return line
	}
	return name
}

// Find replaces each reference that has no name with the objects that match the selector flags.
func Find(cluster *client.Cluster, c *cli.Context, refs []*skeinv1.ObjectRef) ([]*skeinv1.ObjectRef, error) {
	var found []*skeinv1.ObjectRef
	for _, ref := range refs {
		selector := c.String("selector")
		if kind := LookupKind(ref.GetKind()).Name; kind == "ConfigMap" || kind == "Secret" {
			selector = strings.TrimPrefix(selector+",!skein.dev/copy", ",") // copies are managed with their revision
		}
		resp, err := cluster.Get(c.Context, &skeinv1.GetRequest{
			Kind: ref.GetKind(), Namespace: ref.GetNamespace(), AllNamespaces: c.Bool("all-namespaces"),
			LabelSelector: selector, FieldSelector: c.String("field-selector"),
		})
		if err != nil {
			return nil, err
		}
		for _, row := range resp.GetTable().GetRows() {
			namespace, name, _ := strings.Cut(row.GetKey(), "/")
			found = append(found, &skeinv1.ObjectRef{Kind: ref.GetKind(), Namespace: namespace, Name: name})
		}
	}
	return found, nil
}

// ContainerNames returns the names of a Pod's containers, in order.
func ContainerNames(ctx context.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef) ([]string, error) {
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{
		Kind: "pod", Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_JSON,
	})
	if err != nil {
		return nil, err
	}
	var pod corev1.Pod
	if err := json.Unmarshal(resp.GetDocument(), &pod); err != nil {
		return nil, fmt.Errorf("decode response: %w", err)
	}
	var names []string
	for _, container := range pod.Spec.Containers {
		names = append(names, container.Name)
	}
	return names, nil
}

// PortNumber converts a number from an object returned by [Read] to an int. It returns 0 if value
// is not a number.
func PortNumber(value any) int {
	number, _ := value.(json.Number)
	n, _ := strconv.Atoi(number.String())
	return n
}

// ObjectContainers returns the container names of a Pod or Pod template, in start order.
func ObjectContainers(object map[string]any) []string {
	spec := output.Field(object, "spec", "template", "spec")
	if spec == nil {
		spec = output.Field(object, "spec")
	}
	var names []string
	for _, list := range []string{"initContainers", "containers"} {
		containers, _ := output.Field(spec, list).([]any)
		for _, container := range containers {
			name, _ := output.Field(container, "name").(string)
			names = append(names, name)
		}
	}
	return names
}

// NamedRefs parses object references and requires them to have names.
func NamedRefs(cluster *client.Cluster, c *cli.Context, args []string) ([]*skeinv1.ObjectRef, error) {
	refs, err := ParseRefs(args, cluster.Namespace)
	if err != nil {
		return nil, err
	}
	if len(refs) == 0 {
		return nil, clierr.MissingArg(c, "a kind and a name")
	}
	if refs[0].GetName() == "" {
		return nil, MissingNameError(cluster, c, refs[0].GetKind())
	}
	return refs, nil
}

// MissingNameError returns the error for an argument that is not of the form KIND/NAME. word may be
// a kind without a name, or a name without a kind.
func MissingNameError(cluster *client.Cluster, c *cli.Context, word string) *clierr.Failure {
	hint := "usage: " + clierr.UsageLine(c.Command)
	if len(ResolveKind(c.Context, cluster, word).Names) == 1 {
		hint = suggestKind(c.Context, cluster, word)
	}
	return clierr.Usage(hint, "%q: expected KIND/NAME", word)
}

// suggestKind searches the most common kinds for an object called name, and returns a hint with its
// KIND/NAME.
func suggestKind(ctx context.Context, cluster *client.Cluster, name string) string {
	for _, kind := range []string{"deploy", "sts", "ds", "cronjob", "job", "pod", "svc", "pvc", "node"} {
		err := Lookup(ctx, cluster, &skeinv1.ObjectRef{Kind: kind, Namespace: cluster.Namespace, Name: name})
		if err == nil {
			return "did you mean " + kind + "/" + name + "?"
		}
		if client.IsTransient(err) || ctx.Err() != nil {
			return "include the object's kind, such as deploy/" + name
		}
	}
	return "no object has this name in namespace " + cluster.Namespace + "; see \"skein get all\""
}

// Read returns an object as decoded JSON, with numbers as json.Number, and its resource version.
func Read(ctx context.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef) (map[string]any, uint64, error) {
	resp, err := cluster.Get(ctx, &skeinv1.GetRequest{
		Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_JSON,
	})
	if err != nil {
		return nil, 0, err
	}
	object := map[string]any{}
	decoder := json.NewDecoder(bytes.NewReader(resp.GetDocument()))
	decoder.UseNumber()
	if err := decoder.Decode(&object); err != nil {
		return nil, 0, fmt.Errorf("decode response: %w", err)
	}
	text, _ := output.Field(object, "metadata", "resourceVersion").(string)
	version, _ := strconv.ParseUint(text, 10, 64)
	return object, version, nil
}
