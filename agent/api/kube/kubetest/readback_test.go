package kubetest

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/schema"
)

var seed = flag.Uint64("seed", 1, "seed of the generated objects")

const (
	defaultsPath = "testdata/recorded/defaults.txt"
	anyValue     = "*" // a recorded default whose value depends on the object
)

// A grammar is the content of testdata/grammar.yaml.
type grammar struct {
	Excluded []struct {
		Reason        string   `json:"reason"`
		ClusterScoped bool     `json:"clusterScoped"` // the entry does not apply to namespaced kinds
		Remove        bool     `json:"remove"`        // the fields come from a shared part of the grammar
		Paths         patterns `json:"paths"`
	} `json:"excluded"`
	Newer       patterns            `json:"newer"`
	Differences map[string]patterns `json:"differences"`
	Parts       any                 `json:"parts"` // holds the anchors
	Metadata    any                 `json:"metadata"`
	Kinds       map[string]any      `json:"kinds"`
}

type patterns []*regexp.Regexp

func (p patterns) match(field string) bool {
	return slices.ContainsFunc(p, func(r *regexp.Regexp) bool { return r.MatchString(field) })
}

func loadGrammar(t *testing.T) *grammar {
	t.Helper()
	text, err := os.ReadFile("testdata/grammar.yaml")
	if err != nil {
		t.Fatal(err)
	}
	g := &grammar{}
	if err := yaml.Unmarshal(text, g); err != nil { // strict parsing would not let a key override a merged one
		t.Fatal(err)
	}
	manual, err := os.ReadFile(manualPage)
	if err != nil {
		t.Fatal(err)
	}
	for heading := range g.Differences {
		if !strings.Contains(string(manual), "\n### "+heading+"\n") {
			t.Errorf("the manual's list of differences has no heading %q", heading)
		}
	}
	return g
}

func (g *grammar) differs(field string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(g.Differences)), func(p patterns) bool { return p.match(field) })
}

func (g *grammar) excludes(k *object.Kind, field string) bool {
	for _, e := range g.Excluded {
		if !(e.ClusterScoped && k.Namespaced) && e.Paths.match(field) {
			return true
		}
	}
	return false
}

// kubernetesKinds returns the kinds of Kubernetes that clients can write.
func kubernetesKinds() []object.Kind {
	return slices.DeleteFunc(slices.Clone(object.Kinds()), func(k object.Kind) bool {
		return k.APIVersion == object.Group || k.Fields == nil && k.Name != object.KindEvent
	})
}

// A generated object is valid both in Kubernetes and in skein.
type generated struct {
	name    string
	body    []byte
	written leaves // without the zero values that the object's type omits
}

// objects returns objects of a kind that together have all fields of its grammar, followed by extra
// objects with random subsets of the fields. None has a field that matches without.
func (g *grammar) objects(t *testing.T, k *object.Kind, extra int, without patterns) (out []generated) {
	t.Helper()
	if g.Kinds[k.Name] == nil {
		t.Fatalf("testdata/grammar.yaml lacks the kind %s", k.Name)
	}
	var removed patterns
	for _, e := range g.Excluded {
		if e.Remove {
			removed = append(removed, e.Paths...)
		}
	}
	h := fnv.New64a()
	h.Write([]byte(k.Name))
	gen := &generator{random: rand.New(rand.NewPCG(*seed, h.Sum64())), full: true, turns: map[string]int{}}
	next := func() generated {
		name := fmt.Sprintf("%.8s-%d", strings.ToLower(k.Name), len(out))
		var v any = map[string]any{"apiVersion": k.APIVersion, "kind": k.Name, "metadata": map[string]any{"name": name}}
		if k.Namespaced {
			v = merge(v, map[string]any{"metadata": map[string]any{"namespace": "$NS"}})
		}
		v = merge(merge(v, map[string]any{"metadata": gen.expand(g.Metadata, "metadata")}), gen.expand(g.Kinds[k.Name], ""))
		v = prune(v, k.Name, object.Schemas()[k.Name], func(field string, rule *schema.Field) bool {
			return isRejected(rule) || without.match(field) || removed.match(field)
		})
		return encode(t, k, v, strings.NewReplacer("$NAME", name, "$NS", namespaceOf(k)))
	}
	const maxAlternatives = 20 // of a $one, including nested ones
	covered := coverage{}
	for misses := 0; misses <= maxAlternatives; misses++ {
		if obj := next(); covered.add(k.Name, obj.written) {
			out = append(out, obj)
			misses = 0
		}
	}
	gen.full = false
	for range extra {
		out = append(out, next())
	}
	return out
}

func encode(t *testing.T, k *object.Kind, v any, variables *strings.Replacer) generated {
	t.Helper()
	text, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	body := []byte(variables.Replace(string(text)))
	typed := k.New()
	strict := json.NewDecoder(strings.NewReader(string(body)))
	strict.DisallowUnknownFields()
	if err := strict.Decode(typed); err != nil {
		t.Fatalf("the grammar does not fit the type: %v", err)
	}
	if text, err = json.Marshal(typed); err != nil {
		t.Fatal(err)
	}
	given, written := leavesOf(decode(t, body)), leavesOf(decode(t, text))
	maps.DeleteFunc(written, func(path, _ string) bool { return given[path] == "" })
	return generated{name: typed.GetName(), body: body, written: written}
}

func decode(t *testing.T, text []byte) (v any) {
	t.Helper()
	if err := json.Unmarshal(text, &v); err != nil {
		t.Fatal(err)
	}
	return v
}

func namespaceOf(k *object.Kind) string { return "of-" + strings.ToLower(k.Name) }

// A kindClient writes the objects of one kind to one server, in a namespace of its own.
type kindClient struct {
	*session
	kind       *object.Kind
	collection string
	addNode    func(name string) // creates a Node, which skein's clients cannot do
}

func newKindClient(t *testing.T, s server, k *object.Kind) *kindClient {
	t.Helper()
	c := &kindClient{session: &session{server: s, t: t, names: normalizer{}, vars: map[string]string{"NS": namespaceOf(k)}}, kind: k}
	c.collection = "/apis/" + k.APIVersion
	if k.APIVersion == "v1" {
		c.collection = "/api/v1"
	}
	if k.Namespaced {
		c.collection += "/namespaces/$NS"
	}
	c.collection += "/" + k.Plural
	c.addNode = func(name string) { c.do(step{Do: "POST /api/v1/nodes", Raw: `{"metadata": {"name": "` + name + `"}}`}) }
	c.do(step{Do: "POST /api/v1/namespaces", Raw: `{"metadata": {"name": "$NS", "annotations": {"skein.dev/host-path": "allow",
		"skein.dev/nfs": "allow", "skein.dev/privileged": "allow"}}}`})
	if k.Name == object.KindPod { // Kubernetes' admission looks these up
		for _, name := range []string{"default", "app"} {
			c.do(step{Do: "POST /api/v1/namespaces/$NS/serviceaccounts", Raw: `{"metadata": {"name": "` + name + `"}, "automountServiceAccountToken": false}`})
		}
		c.do(step{Do: "POST /apis/node.k8s.io/v1/runtimeclasses", Raw: `{"metadata": {"name": "runc"}, "handler": "runc"}`})
		time.Sleep(s.settle)
	}
	return c
}

// readBack writes an object, reads it and deletes it. It fails the test if a written value has
// changed. It returns the values that the server added, in their normalized form, or false if the
// server rejected the object.
func (c *kindClient) readBack(obj generated) (added leaves, ok bool) {
	c.t.Helper()
	one := c.collection + "/" + obj.name
	write := step{Do: "POST " + c.collection, Raw: string(obj.body)}
	if c.kind.Name == object.KindNode {
		c.addNode(obj.name)
		write.Do = "PATCH " + one
		write.Type = "merge"
	}
	if r := c.do(write); r.Code >= http.StatusBadRequest {
		c.t.Errorf("%s rejects %s: %s\n%s", c.name, obj.name, r.message, obj.body)
		return nil, false
	}
	clear(c.names)
	added = leavesOf(c.do(step{Do: "GET " + one, Save: map[string]string{"read": "."}}).Body)
	read := leavesOf(decode(c.t, []byte(c.vars["read"])))
	for _, path := range obj.written.paths() {
		if want := obj.written[path]; read[path] != want && want != "{}" || want == "{}" && !has(read, path) {
			c.t.Errorf("%s: %s: %s was written as %s, but reads back as %s", c.name, obj.name, path, want, cmp.Or(read[path], "unset"))
		}
	}
	maps.DeleteFunc(added, func(path, _ string) bool {
		return obj.written[path] != "" || strings.HasPrefix(path, "metadata.managedFields[")
	})
	for path := range added {
		if strings.HasSuffix(path, ".nodePort") { // its number depends on whether there is a healthCheckNodePort
			added[path] = anyValue
		}
	}
	c.do(step{Do: "PATCH " + one, Type: "merge", Raw: `{"metadata": {"finalizers": null}}`})
	c.do(step{Do: "DELETE " + one + "?gracePeriodSeconds=0&propagationPolicy=Background"})
	if obj.written["globalDefault"] != "" { // Kubernetes allows only one
		time.Sleep(c.settle)
	}
	return added, true
}

// has reports whether there is a leaf at or below path.
func has(l leaves, path string) bool {
	return l[path] != "" || slices.ContainsFunc(l.paths(), func(other string) bool { return strings.HasPrefix(other, path+".") })
}

// skeinClients starts skein and returns a function that creates clients for it.
func skeinClients(t *testing.T) func(*testing.T, *object.Kind) *kindClient {
	t.Helper()
	w := apitest.Start(t)
	s := serve(t, w)
	return func(t *testing.T, k *object.Kind) *kindClient {
		t.Helper()
		c := newKindClient(t, s, k)
		c.addNode = func(name string) {
			w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, UID: "00000000-0000-4000-9000-000000000000", CreationTimestamp: metav1.Now()}})
		}
		return c
	}
}

// TestReadBack checks that objects read back as they were written, that skein adds only values that
// kube-apiserver adds too, and that the generated objects have every field that skein accepts.
func TestReadBack(t *testing.T) {
	if testing.Short() {
		t.Skip("the race detector covers the handlers in package kube")
	}
	g := loadGrammar(t)
	newClient := skeinClients(t)
	defaults := readDefaults(t)
	var objects, covered, rejected, excluded int
	kinds := kubernetesKinds()
	for _, k := range kinds {
		t.Run(k.Name, func(t *testing.T) {
			c := newClient(t, &k)
			written := coverage{}
			for _, obj := range g.objects(t, &k, 4, nil) {
				added, ok := c.readBack(obj)
				objects++
				if ok {
					written.add(k.Name, obj.written)
				}
				for _, path := range added.paths() {
					field := fieldAt(k.Name, path)
					if want := defaults[field]; want != added[path] && want != anyValue && !g.differs(field) {
						t.Errorf("%s: skein adds %s = %s; kube-apiserver adds %s", obj.name, path, added[path], cmp.Or(want, "nothing"))
					}
				}
			}
			eachField(k.Type, k.Name, object.Schemas()[k.Name], func(field string, rule *schema.Field) {
				switch {
				case written[field]:
					covered++
				case isRejected(rule):
					rejected++
				case g.excludes(&k, field):
					excluded++
				default:
					t.Errorf("%s is neither covered nor rejected; add it to testdata/grammar.yaml", field)
				}
			})
		})
	}
	t.Logf("%d objects of %d kinds cover %d fields; %d fields are rejected, and %d are excluded", objects, len(kinds), covered, rejected, excluded)
}

// TestRecordDefaults writes the same objects to kube-apiserver and to skein, and compares what they
// return. It records the values that kube-apiserver adds, for TestReadBack.
func TestRecordDefaults(t *testing.T) {
	kubernetes := startKubernetes(t)
	g := loadGrammar(t)
	newClient := skeinClients(t)
	defaults := map[string]string{}
	objects := 0
	kinds := kubernetesKinds()
	for _, k := range kinds {
		t.Run(k.Name, func(t *testing.T) {
			reference := newKindClient(t, kubernetes, &k)
			skein := newClient(t, &k)
			for _, obj := range g.objects(t, &k, 30, g.Newer) {
				objects++
				want, valid := reference.readBack(obj)
				got, accepted := skein.readBack(obj)
				both := leaves{}
				maps.Copy(both, got)
				maps.Copy(both, want)
				for _, path := range both.paths() {
					field := fieldAt(k.Name, path)
					if valid && accepted && got[path] != want[path] && !g.differs(field) {
						t.Errorf("%s: %s: skein adds %s, kube-apiserver adds %s", obj.name, path, cmp.Or(got[path], "nothing"), cmp.Or(want[path], "nothing"))
					}
					switch value := want[path]; {
					case value == "":
					case defaults[field] != "" && defaults[field] != value, strings.Contains(value, `\u003c`): // a placeholder of the normalizer
						defaults[field] = anyValue
					default:
						defaults[field] = value
					}
				}
			}
		})
	}
	t.Logf("compared %d objects of %d kinds", objects, len(kinds))
	var out strings.Builder
	for _, field := range slices.Sorted(maps.Keys(defaults)) {
		fmt.Fprintln(&out, field, defaults[field])
	}
	if err := os.WriteFile(defaultsPath, []byte(out.String()), 0o644); err != nil {
		t.Fatal(err)
	}
}

// readDefaults returns the values that kube-apiserver adds, by field.
func readDefaults(t *testing.T) map[string]string {
	t.Helper()
	text, err := os.ReadFile(defaultsPath)
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]string{}
	for line := range strings.Lines(string(text)) {
		field, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		out[field] = value
	}
	return out
}
