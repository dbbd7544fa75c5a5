package api_test

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"fmt"
	"net/http"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object/inputsize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	shopConfigMaps = "/api/v1/namespaces/shop/configmaps"
	shopWidgets    = "/apis/example.com/v1/namespaces/shop/widgets"

	typeApply     = "application/apply-patch+yaml"
	typeJSON      = "application/json"
	typeJSONPatch = "application/json-patch+json"
	typeMerge     = "application/merge-patch+json"
	typeProtobuf  = "application/vnd.kubernetes.protobuf"
	typeYAML      = "application/yaml"
)

// widgetDefinition has a default of 1,000 bytes for each item of spec.parts.
var widgetDefinition = `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: widgets.example.com},
spec: {group: example.com, scope: Namespaced, names: {plural: widgets, kind: Widget}, versions: [{name: v1, served: true, storage: true,
  schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {
    free: {type: object, x-kubernetes-preserve-unknown-fields: true},
    parts: {type: array, items: {type: object, properties: {note: {type: string, default: ` + strings.Repeat("x", 1000) + `}}}}}}}}}}]}}`

func widget(name, spec string) string {
	return `{"apiVersion":"example.com/v1","kind":"Widget","metadata":{"name":"` + name + `","namespace":"shop"},"spec":` + spec + `}`
}

// repeated returns n items, separated by commas. "#" in item stands for its index.
func repeated(item string, n int) string {
	items := make([]string, n)
	for i := range items {
		items[i] = strings.ReplaceAll(item, "#", fmt.Sprint(i))
	}
	return strings.Join(items, ",")
}

func nested(depth int, inner string) string {
	return strings.Repeat(`{"a":`, depth) + inner + strings.Repeat("}", depth)
}

// aliased returns a ConfigMap whose value of 10 KB is repeated by n aliases.
func aliased(name string, n int) string {
	return "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: " + name + ", namespace: shop}\ndata: {a: &a " + strings.Repeat("x", 10_000) + ", " + repeated("k#: *a ", n) + "}\n"
}

func field(number protowire.Number, value string) string {
	return string(protowire.AppendString(protowire.AppendTag(nil, number, protowire.BytesType), value))
}

func gzipped(text string) string {
	var b bytes.Buffer
	w, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed)
	w.Write([]byte(text))
	w.Close()
	return b.String()
}

// newWidgetUser returns a World with the Widget and the ConfigMap "old", and a user of their namespace.
func newWidgetUser(t *testing.T) (*apitest.World, *shopUser) {
	t.Helper()
	w := apitest.New(t)
	u := newShopUser(w, "edit")
	w.MustApply(widgetDefinition)
	w.MustApply(roleWith("ClusterRole", "widgets", `{apiGroups: [example.com], resources: [widgets], verbs: ["*"]}`) + bind("shop", "ClusterRole", "widgets", "skein:token:"+u.id))
	w.MustApply(widget("old", `{"free":{"a":{}}}`) + "\n---\n" + aliased("old", 1))
	return w, u
}

func TestKubeRefusesInputThatExpands(t *testing.T) {
	w, u := newWidgetUser(t)
	user := w.Kube(u.token)
	deep := nested(4500, "1")
	parts := `{"parts":[` + repeated("{}", 4000) + `]}`
	const apply = "/new?fieldManager=m"
	for _, tt := range []struct{ name, method, path, media, body, want string }{
		{"aliases", "POST", shopConfigMaps, typeYAML, aliased("new", 400), "expands to more than 3 MiB"},
		{"aliases in an update", "PUT", shopConfigMaps + "/old", "Application/YAML; charset=utf-8", aliased("old", 400), "expands"},
		{"aliases in an apply", "PATCH", shopConfigMaps + apply, typeApply, aliased("new", 400), "expands"},
		{"aliases in a deletion", "DELETE", shopConfigMaps + "/old", typeYAML, aliased("old", 400), "expands"},
		{"aliases in a review", "POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", typeYAML, aliased("new", 400), "expands"},
		{"deep JSON", "POST", shopWidgets, typeJSON, widget("new", deep), "levels deep"},
		{"deep merge patch", "PATCH", shopConfigMaps + "/old", typeMerge, deep, "levels deep"},
		{"deep strategic patch", "PATCH", shopConfigMaps + "/old", "application/strategic-merge-patch+json", deep, "levels deep"},
		{"deep JSON patch", "PATCH", shopWidgets + "/old", typeJSONPatch, `[{"op":"add","path":"/x","value":` + deep + `}]`, "levels deep"},
		{"nesting by moves", "PATCH", shopWidgets + "/old", typeJSONPatch, "[" + repeated(`{"op":"move","from":"/a","path":"/b/a"}`, 200) + "]", "levels deep"},
		{"large value in a deep patch", "PATCH", shopWidgets + "/old", typeMerge, nested(100, `"`+strings.Repeat("x", 2<<20)+`"`), "memory"},
		{"long path", "POST", shopWidgets, typeJSON, widget("new", `{"`+strings.Repeat("k", 100_000)+`":{`+repeated(`"#":0`, 2000)+`}}`), "memory"},
		{"empty items", "POST", shopPods, typeJSON, `{"spec":{"containers":[` + repeated("{}", 50_000) + `]}}`, "memory"},
		{"empty items in protobuf", "POST", shopPods, typeProtobuf, "k8s\x00" + field(2, field(2, strings.Repeat(field(2, ""), 50_000))), "memory"},
		{"defaults", "POST", shopWidgets, typeJSON, widget("new", parts), "defaults"},
		{"defaults in an apply", "PATCH", shopWidgets + apply, typeApply, widget("new", parts), "defaults"},
		{"defaults in a patch", "PATCH", shopWidgets + "/old", typeMerge, `{"spec":` + parts + `}`, "defaults"},
	} {
		if got := user.Do(tt.method, tt.path, tt.body, "Content-Type", tt.media); got.Code != http.StatusRequestEntityTooLarge || !strings.Contains(got.Body, tt.want) {
			t.Errorf("%s: got %d %.300s, want 413 with %q", tt.name, got.Code, got.Body, tt.want)
		}
	}
	doubling := `[{"op":"add","path":"/spec/parts","value":[{}]},` + repeated(`{"op":"copy","from":"/spec/parts","path":"/spec/parts/-"}`, 17) + "]"
	user.Do("PATCH", shopWidgets+"/old", doubling, "Content-Type", typeJSONPatch).Want(http.StatusUnprocessableEntity)
	user.Do("POST", shopConfigMaps, aliased("new", 50)).Want(http.StatusCreated)
	user.Do("POST", shopWidgets, widget("new", `{"parts":[{}],"free":`+nested(100, "1")+`}`)).Want(http.StatusCreated, `"note":"xxx`)
}

func TestApplyRefusesInputThatExpands(t *testing.T) {
	_, u := newWidgetUser(t)
	documents := func(n int, document func(name string) string) (text string) {
		for i := range n {
			text += document(fmt.Sprint("o", i)) + "\n---\n"
		}
		return text
	}
	patch := func(req *skeinv1.PatchRequest) error {
		req.Object = &skeinv1.ObjectRef{Kind: "widgets", Namespace: "shop", Name: "old"}
		return apitest.ErrorOf(u.Patch(t.Context(), req))
	}
	for _, tt := range []struct {
		name string
		err  error
		want string
	}{
		{"aliases", u.apply(aliased("new", 400)), "2 MiB when its aliases are expanded"},
		{"aliases in many documents", u.apply(documents(20, func(name string) string { return aliased(name, 100) })), "memory"},
		{"aliases in a deletion", apitest.ErrorOf(u.Delete(t.Context(), &skeinv1.DeleteRequest{Manifest: []byte(aliased("old", 400))})), "aliases"},
		{"aliases in a patch", patch(&skeinv1.PatchRequest{MergePatch: []byte(aliased("old", 400))}), "aliases"},
		{"nesting by moves", patch(&skeinv1.PatchRequest{JsonPatch: []byte("[" + repeated(`{"op":"move","from":"/a","path":"/b/a"}`, 200) + "]")}), "levels deep"},
		{"long path", u.apply(widget("new", `{"`+strings.Repeat("k", 100_000)+`":{`+repeated(`"#":0`, 2000)+`}}`)), "memory"},
		{"defaults", u.apply(widget("new", `{"parts":[`+repeated("{}", 4000)+`]}`)), "defaults"},
		{"empty references", apitest.ErrorOf(u.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: make([]*skeinv1.ObjectRef, 60_000)})), "values"},
	} {
		if connect.CodeOf(tt.err) != connect.CodeInvalidArgument || !strings.Contains(tt.err.Error(), tt.want) {
			t.Errorf("%s: got %.300v, want InvalidArgument with %q", tt.name, tt.err, tt.want)
		}
	}
}

func TestCompressedMessagesCountInFull(t *testing.T) {
	w, u := newWidgetUser(t)
	user := w.Kube(u.token)
	envelope := func(data string) string {
		return string(binary.BigEndian.AppendUint32([]byte{1}, uint32(len(data)))) + data
	}
	small, large := gzipped(`{"kind":"pods","namespace":"shop"}`), gzipped(strings.Repeat(" ", 9<<20))
	unary := []string{"Content-Type", typeJSON, "Content-Encoding", "gzip"}
	user.Do("POST", skeinv1connect.ClusterServiceGetProcedure, small, unary...).Want(http.StatusOK)
	if got := user.Do("POST", skeinv1connect.ClusterServiceGetProcedure, large, unary...).Want(http.StatusTooManyRequests, "8 MiB"); got.Header.Get("Retry-After") != "" {
		t.Error("a message that can never be accepted has a Retry-After header")
	}
	user.Do("POST", skeinv1connect.ClusterServiceWatchProcedure, envelope(large), "Content-Type", "application/connect+json", "Connect-Content-Encoding", "gzip").
		Want(http.StatusOK, "resource_exhausted", "8 MiB")
}

// The size of a request is not measured for Zstandard, which is only for responses.
func TestZstandardRequestsAreRefused(t *testing.T) {
	w, u := newWidgetUser(t)
	encoder, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	request := encoder.EncodeAll([]byte(`{"kind":"pods","namespace":"shop"}`), nil)

	w.Kube(u.token).Do("POST", skeinv1connect.ClusterServiceGetProcedure, string(request), "Content-Type", typeJSON, "Content-Encoding", "zstd").
		Want(http.StatusBadRequest, "with gzip")
}

func TestBusyNamespaceDoesNotStarveOthers(t *testing.T) {
	w, u := newWidgetUser(t)
	w.MustApply("{apiVersion: v1, kind: ServiceAccount, metadata: {name: robot, namespace: shop}}")
	var request struct{ Status struct{ Token string } }
	root := w.Kube("")
	root.Do("POST", "/api/v1/namespaces/shop/serviceaccounts/robot/token", "{}").Want(http.StatusCreated).Decode(&request)
	claim := w.Server.Memory().Open("namespace shop", true)
	for claim.Buffer(64<<10) == nil {
	}
	large := "{metadata: {name: large, namespace: shop}, apiVersion: v1, kind: ConfigMap, data: {k: " + strings.Repeat("x", 200<<10) + "}}"
	user := w.Kube(u.token)
	for name, got := range map[string]apitest.KubeResponse{
		"token":   user.Do("POST", shopConfigMaps, large),
		"account": w.Kube(request.Status.Token).Do("POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", large),
		"RPC":     user.Do("POST", skeinv1connect.ClusterServiceApplyProcedure, large, "Content-Type", typeJSON),
	} {
		if got.Code != http.StatusTooManyRequests || got.Header.Get("Retry-After") != "1" || !strings.Contains(got.Body, "too many large requests") {
			t.Errorf("%s: got %d %v %s, want 429 with Retry-After", name, got.Code, got.Header, got.Body)
		}
	}
	user.Do("POST", shopConfigMaps, "{metadata: {name: small}}").Want(http.StatusCreated)
	root.Do("POST", shopConfigMaps+"?dryRun=All", large).Want(http.StatusCreated)
	claim.Close()
	user.Do("POST", shopConfigMaps, large).Want(http.StatusCreated)
}

// BenchmarkLargeWrites compares the peak of the heap with the estimate of package inputsize.
func BenchmarkLargeWrites(b *testing.B) {
	defer debug.SetGCPercent(debug.SetGCPercent(10))
	pod := func(containers string) string {
		return `{"apiVersion":"v1","kind":"Pod","metadata":{"name":"new"},"spec":{"containers":[` + containers + `]}}`
	}
	config := func(data string) string {
		return `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"new"},"data":{` + data + `}}`
	}
	for _, tt := range []struct{ name, path, body string }{
		{"text", shopConfigMaps, config(repeated(`"k#":"`+strings.Repeat("x", 100_000)+`"`, 10))},
		{"escapes", shopConfigMaps, config(`"k":"` + strings.Repeat("<", 500_000) + `"`)},
		{"keys", shopConfigMaps, config(repeated(`"k#":""`, 45_000))},
		{"empty items", shopPods, pod(repeated("{}", 30_000))},
		{"variables", shopPods, pod(`{"name":"c","image":"i","env":[` + repeated(`{"name":"V#","value":"v"}`, 15_000) + `]}`)},
		{"custom keys", shopWidgets, widget("new", `{"free":{`+repeated(`"#":0`, 45_000)+`}}`)},
		{"custom mappings", shopWidgets, widget("new", `{"free":{`+repeated(`"#":`+nested(8, "0"), 6000)+`}}`)},
		{"custom items", shopWidgets, widget("new", `{"free":{"a":[`+repeated(`{"a":0}`, 25_000)+`]}}`)},
	} {
		for _, how := range []string{"create", "apply", "manifest"} {
			b.Run(tt.name+"/"+how, func(b *testing.B) {
				w := apitest.Start(b)
				root := w.Kube("")
				w.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n---\n" + widgetDefinition)
				root.Do("POST", shopWidgets, widget("warm", "{}")).Want(http.StatusCreated)
				peak := 0
				for b.Loop() {
					peak = max(peak, peakHeap(func() {
						switch how {
						case "create":
							root.Do("POST", tt.path+"?dryRun=All", tt.body, "Content-Type", typeJSON)
						case "apply":
							root.Do("PATCH", tt.path+"/new?dryRun=All&fieldManager=m", tt.body, "Content-Type", typeApply)
						default:
							w.Root.Apply(b.Context(), &skeinv1.ApplyRequest{Manifest: []byte(tt.body), Namespace: "shop", DryRun: true})
						}
					}))
				}
				size := inputsize.JSON([]byte(tt.body))
				b.ReportMetric(float64(peak>>20), "peak-MiB")
				b.ReportMetric(float64(size.Memory()>>20), "estimated-MiB")
			})
		}
	}
}

// peakHeap returns by how many bytes the live heap grows while do runs.
func peakHeap(do func()) (peak int) {
	live := func() int {
		sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(sample)
		return int(sample[0].Value.Uint64())
	}
	runtime.GC()
	before := live()
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-time.After(time.Millisecond):
				peak = max(peak, live()-before)
			case <-done:
				return
			}
		}
	})
	do()
	close(done)
	wg.Wait()
	return peak
}
