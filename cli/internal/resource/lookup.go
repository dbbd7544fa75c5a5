package resource

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/output"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// TrimKind drops the kind in front of a name; images have slashes of their own.
func TrimKind(line string) string {
	_, name, ok := strings.Cut(line, "/")
	if !ok {
		return line
	}
	return name
}

// Find names the objects that flags choose, of kinds without a name.
func Find(t *client.Cluster, c *cli.Context, refs []*skeinv1.ObjectRef) ([]*skeinv1.ObjectRef, error) {
	var found []*skeinv1.ObjectRef
	for _, ref := range refs {
		selector := c.String("selector")
		if kind := LookupKind(ref.GetKind()).Name; kind == "ConfigMap" || kind == "Secret" {
			selector = strings.TrimPrefix(selector+",!skein.dev/copy", ",") // what a revision keeps goes with it
		}
		answer, err := t.Get(c.Context, &skeinv1.GetRequest{
			Kind: ref.GetKind(), Namespace: ref.GetNamespace(), AllNamespaces: c.Bool("all-namespaces"),
			LabelSelector: selector, FieldSelector: c.String("field-selector"),
		})
		if err != nil {
			return nil, err
		}
		for _, row := range answer.GetTable().GetRows() {
			namespace, name, _ := strings.Cut(row.GetKey(), "/")
			found = append(found, &skeinv1.ObjectRef{Kind: ref.GetKind(), Namespace: namespace, Name: name})
		}
	}
	return found, nil
}

// ContainerNames asks for the containers of a Pod, the first one first.
func ContainerNames(ctx context.Context, cluster *client.Cluster, ref *skeinv1.ObjectRef) ([]string, error) {
	answer, err := cluster.Get(ctx, &skeinv1.GetRequest{
		Kind: "pod", Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_JSON,
	})
	if err != nil {
		return nil, err
	}
	var pod struct {
		Spec struct {
			Containers []struct {
				Name string `json:"name"`
			} `json:"containers"`
		} `json:"spec"`
	}
	if err := json.Unmarshal(answer.GetDocument(), &pod); err != nil {
		return nil, fmt.Errorf("read the answer: %w", err)
	}
	var names []string
	for _, container := range pod.Spec.Containers {
		names = append(names, container.Name)
	}
	return names, nil
}

// PortNumber is a number as [Read] has it, 0 if there is none.
func PortNumber(value any) int {
	number, _ := value.(json.Number)
	n, _ := strconv.Atoi(number.String())
	return n
}

// ObjectContainers names the containers of a Pod, or of a template, in the order in which
// they begin.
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

// NamedRefs reads objects that must have names.
func NamedRefs(t *client.Cluster, c *cli.Context, args []string) ([]*skeinv1.ObjectRef, error) {
	refs, err := ParseRefs(args, t.Namespace)
	if err != nil {
		return nil, err
	}
	if len(refs) == 0 {
		return nil, clierr.MissingArg(c, "a kind and a name")
	}
	if refs[0].GetName() == "" {
		return nil, MissingNameError(t, c, refs[0].GetKind())
	}
	return refs, nil
}

// MissingNameError refuses a kind without a name, which may be a name without its kind.
func MissingNameError(t *client.Cluster, c *cli.Context, word string) *clierr.Failure {
	hint := "usage: " + clierr.UsageLine(c.Command)
	if len(LookupKind(word).Names) == 1 {
		hint = called(c.Context, t, word)
	}
	return clierr.Usage(hint, "%q: want KIND/NAME", word)
}

// called proposes what has a name, of the kinds that people call by it.
func called(ctx context.Context, t *client.Cluster, name string) string {
	for _, kind := range []string{"deploy", "sts", "ds", "cronjob", "job", "pod", "svc", "pvc", "node"} {
		err := Lookup(ctx, t, &skeinv1.ObjectRef{Kind: kind, Namespace: t.Namespace, Name: name})
		if err == nil {
			return "did you mean " + kind + "/" + name + "?"
		}
		if client.IsTransient(err) || ctx.Err() != nil {
			return "name its kind, too: deploy/" + name
		}
	}
	return "nothing has this name in namespace " + t.Namespace + "; see \"skein get all\""
}

// Read returns an object as JSON values, its numbers untouched, and its version.
func Read(ctx context.Context, t *client.Cluster, ref *skeinv1.ObjectRef) (map[string]any, uint64, error) {
	answer, err := t.Get(ctx, &skeinv1.GetRequest{
		Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_JSON,
	})
	if err != nil {
		return nil, 0, err
	}
	object := map[string]any{}
	decoder := json.NewDecoder(bytes.NewReader(answer.GetDocument()))
	decoder.UseNumber()
	if err := decoder.Decode(&object); err != nil {
		return nil, 0, fmt.Errorf("read the answer: %w", err)
	}
	text, _ := output.Field(object, "metadata", "resourceVersion").(string)
	version, _ := strconv.ParseUint(text, 10, 64)
	return object, version, nil
}
