package store

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	widgetKind = "widgets.example.com"
	openSpec   = "{type: object, x-kubernetes-preserve-unknown-fields: true}"
)

// widgetDefinition returns a definition of the kind Widget with the given schema of its spec.
func (c *kubeClient) widgetDefinition(name, spec string) *apiextensionsv1.CustomResourceDefinition {
	c.t.Helper()
	plural, group, _ := strings.Cut(name, ".")
	return decodeYAML(c.t, fmt.Sprintf(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: %s},
  spec: {group: %s, scope: Namespaced, names: {plural: %s, kind: Widget}, versions: [{name: v1, served: true, storage: true,
    schema: {openAPIV3Schema: {type: object, properties: {spec: %s}}}}]}}`, name, group, plural, spec)).(*apiextensionsv1.CustomResourceDefinition)
}

func (c *kubeClient) defineWidgets(spec string) *apiextensionsv1.CustomResourceDefinition {
	c.t.Helper()
	return c.write(c.widgetDefinition(widgetKind, spec), "").Object.(*apiextensionsv1.CustomResourceDefinition)
}

// prepareWidget prepares the creation or replacement of a Widget.
func (c *kubeClient) prepareWidget(name, spec string) (*object.Custom, error) {
	c.t.Helper()
	req := crd.Request{Definition: c.Definitions().Current().Named(widgetKind), Object: &unstructured.Unstructured{}, Old: c.readWidget(name)}
	text := fmt.Sprintf("{apiVersion: example.com/v1, kind: Widget, metadata: {name: %s, namespace: default}, spec: %s}", name, spec)
	if err := yaml.Unmarshal([]byte(text), &req.Object.Object); err != nil {
		c.t.Fatal(err)
	}
	prepared, err := c.Definitions().Prepare(c.t.Context(), req)
	if err != nil {
		return nil, err
	}
	return prepared.Stored, nil
}

func (c *kubeClient) widget(name, spec string) *object.Custom {
	c.t.Helper()
	obj, err := c.prepareWidget(name, spec)
	if err != nil {
		c.t.Fatal(err)
	}
	return obj
}

func (c *kubeClient) readWidget(name string) *unstructured.Unstructured {
	c.t.Helper()
	row, ok := c.state().Get(state.Key{Kind: widgetKind, Namespace: DefaultNamespace, Name: name})
	if !ok {
		return nil
	}
	u, err := c.Definitions().ReadStored(c.Definitions().Current().Named(widgetKind), row)
	if err != nil {
		c.t.Fatal(err)
	}
	return u
}

func TestInvalidDefinitionsAreRejected(t *testing.T) {
	c := newKubeClient(t)
	for _, test := range []struct{ name, spec, want string }{
		{widgetKind, "{properties: {a: {type: string}}}", "type: Required value"},
		{widgetKind, "{type: integer, default: x}", "default: Invalid value"},
		{widgetKind, "{type: string, pattern: '('}", "must be a valid regular expression"},
		{widgetKind, "{type: object, x-kubernetes-validations: [{rule: 'self.missing > 0'}]}", "compilation failed"},
		{widgetKind, "{type: array, items: {type: string}, x-kubernetes-validations: [{rule: 'self.all(a, self.all(b, a.contains(b)))'}]}", "exceeds budget"},
		{"widgets.example", openSpec, "at least one dot"},
		{"deployments.apps", openSpec, "is a built-in API group"},
		{"ingresses.networking.k8s.io", openSpec, "is a built-in API group"},
		{"pods.metrics.k8s.io", openSpec, "is a built-in API group"},
	} {
		c.wantError(c.widgetDefinition(test.name, test.spec), "", test.want)
	}
}

func TestRuleStopsAtItsCostLimit(t *testing.T) {
	c := newKubeClient(t)
	// The cost of a match is the product of the lengths. The estimate is within the limit for definitions.
	c.defineWidgets(`{type: string, maxLength: 200000, x-kubernetes-validations: [{rule: '!self.matches("` + strings.Repeat("b", 300) + `")'}]}`)
	c.widget("cheap", "a")
	if _, err := c.prepareWidget("costly", strings.Repeat("a", 200000)); err == nil || !strings.Contains(err.Error(), "cost") {
		t.Errorf("got error %v, want the cost limit", err)
	}
}

func TestTerminatingDefinitionAllowsOnlyUpdates(t *testing.T) {
	c := newKubeClient(t)
	key := object.KeyOf(c.defineWidgets(openSpec))
	c.write(c.widget("old", "{a: 1}"), "")
	late := c.widget("new", "{}")
	out, err := c.remove(t.Context(), admin, key, DeleteOptions{})
	if err != nil || out.Gone || !slices.Contains(out.Object.GetFinalizers(), apiextensionsv1.CustomResourceCleanupFinalizer) {
		t.Fatalf("Remove = %+v, %v; want a definition that waits for its objects", out, err)
	}
	c.wantError(late, "", "definition is terminating")
	if got := c.write(c.widget("old", "{a: 2}"), ""); got.Action != manifest.Configured || got.Generation != 2 {
		t.Errorf("update: got %s at generation %d, want a change and generation 2", got.Action, got.Generation)
	}
}

func TestUpdateUnderAnOutdatedSchema(t *testing.T) {
	c := newKubeClient(t)
	definition := c.defineWidgets("{type: object, properties: {a: {type: string}}}")
	c.write(c.widget("w", "{a: one}"), "")
	stale := c.widget("w", "{a: two}")
	definition.Spec.Versions = c.widgetDefinition(widgetKind, "{type: object, properties: {b: {type: string, default: added}}}").Spec.Versions
	definition = c.write(definition, "").Object.(*apiextensionsv1.CustomResourceDefinition)
	c.write(stale, "")
	if diff := cmp.Diff(map[string]any{"b": "added"}, c.readWidget("w").Object["spec"]); diff != "" {
		t.Errorf("spec (-want +got):\n%s", diff)
	}

	stale = c.widget("w", "{b: three}")
	definition.Spec.Versions[0].Name = "v2"
	definition.Status.StoredVersions = []string{"v2"}
	c.seed(definition)
	c.wantError(stale, "", "no longer has the version example.com/v1")
}

func TestConcurrentDefinitionsCannotShareAKind(t *testing.T) {
	c := newKubeClient(t)
	var wg sync.WaitGroup
	for i := range 8 {
		definition := c.widgetDefinition(fmt.Sprintf("widgets%d.example.com", i), openSpec)
		wg.Go(func() {
			if _, err := c.try(definition, ""); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	established := slices.DeleteFunc(slices.Clone(c.Definitions().Current().Stored()), func(d *crd.Definition) bool { return !d.Established })
	if len(established) != 1 {
		t.Errorf("%d definitions are established, want 1", len(established))
	}
}

func TestQuotaCountsCustomObjects(t *testing.T) {
	c := newKubeClient(t)
	c.defineWidgets(openSpec)
	if out := c.write(decodeYAML(t, "{apiVersion: v1, kind: ResourceQuota, metadata: {name: q}, spec: {hard: {count/widgets.example.com: 1}}}"), ""); len(out.Warnings) > 0 {
		t.Errorf("got warnings %q, want none", out.Warnings)
	}
	c.write(c.widget("one", "{}"), "")
	c.wantError(c.widget("two", "{}"), "", "limits count/widgets.example.com to 1")
	c.write(c.widget("one", "{a: 1}"), "")
}

func TestCustomRowLimitAppliesToEveryWriter(t *testing.T) {
	c := newKubeClient(t)
	c.defineWidgets(openSpec)
	big := c.widget("big", "{}")
	big.Content["spec"] = map[string]any{"a": strings.Repeat("a", maxRow)}
	_, err := c.Write(t.Context(), Writer{Name: "anna", Can: Unrestricted}, WriteRequest{Object: big})
	if got, ok := errors.AsType[*Error](err); !ok || got.Reason != TooLarge {
		t.Errorf("got error %v, want reason %s", err, TooLarge)
	}
}

func TestFullStateAllowsRecovery(t *testing.T) {
	c := newKubeClient(t)
	c.capacity.limit = 1 << 20
	meta := func(name string) metav1.ObjectMeta { return metav1.ObjectMeta{Name: name, Namespace: DefaultNamespace} }
	config := func(name string, size int) *corev1.ConfigMap {
		return &corev1.ConfigMap{ObjectMeta: meta(name), Data: map[string]string{"a": strings.Repeat("a", size)}}
	}
	first := c.write(config("first", 600<<10), "").Object
	c.wantError(config("second", 600<<10), "", "limit of 1 MiB")

	filler := config("filler", 500<<10) // a controller's write is not limited, but counts
	filler.UID = "filler"
	c.seed(filler)
	c.now = c.now.Add(time.Minute)
	c.wantError(config("small", 1), "", "limit of 1 MiB")
	c.write(&coordinationv1.Lease{ObjectMeta: meta("lease")}, "")
	first.SetLabels(map[string]string{"a": "b"})
	c.write(first, "")

	if _, err := c.remove(t.Context(), admin, object.KeyOf(first), DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	c.now = c.now.Add(time.Second)
	c.write(config("small", 1), "")
}
