package connect_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const databaseDefinition = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: databases.example.test}
spec:
  group: example.test
  scope: Namespaced
  names: {kind: Database, plural: databases, shortNames: [db], categories: [stores]}
  versions:
  - name: v1
    served: true
    storage: false
    subresources: {status: {}, scale: {specReplicasPath: .spec.instances, statusReplicasPath: .status.instances}}
    selectableFields: [{jsonPath: .spec.engine}]
    additionalPrinterColumns:
    - {name: Instances, type: integer, jsonPath: .spec.instances}
    - {name: Ready, type: string, jsonPath: '.status.conditions[?(@.type=="Ready")].status'}
    - {name: Expiry, type: date, jsonPath: .spec.expiry, priority: 1}
    schema: &schema
      openAPIV3Schema:
        type: object
        properties:
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
          spec:
            type: object
            required: [instances]
            properties:
              instances: {type: integer, minimum: 1, description: The number of servers.}
              engine: {type: string, default: postgres, enum: [postgres, mysql]}
              expiry: {type: string}
              bytes: {type: integer}
              users: {type: array, items: {type: object, properties: {name: {type: string}, login: {type: boolean, default: true}}}}
  - {name: v1beta1, served: true, storage: true, deprecated: true, subresources: {status: {}}, selectableFields: [{jsonPath: .spec.engine}], schema: *schema}
`

func database(name, spec string) string {
	return fmt.Sprintf("apiVersion: example.test/v1\nkind: Database\nmetadata: {name: %s, labels: {app: shop}}\nspec: {%s}\n", name, spec)
}

func withDatabase(t *testing.T) *apitest.World {
	t.Helper()
	w := apitest.New(t)
	w.MustApply(database("main", "instances: 2, users: [{name: anna}]") + "---\n" + databaseDefinition)
	return w
}

var mainDatabase = &skeinv1.ObjectRef{Kind: "db", Name: "main"}

func wantOutput(t *testing.T, got string, err error, texts ...string) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range texts {
		if !strings.Contains(got, text) {
			t.Errorf("%q is missing from:\n%s", text, got)
		}
	}
}

func wantRefusal(t *testing.T, err error, texts ...string) {
	t.Helper()
	if err == nil {
		t.Fatalf("got no error, want %q", texts)
	}
	wantOutput(t, err.Error()+"\n"+apitest.Hint(err), nil, texts...)
}

func wantDatabase(t *testing.T, w *apitest.World, texts ...string) {
	t.Helper()
	resp, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "db", Name: "main", Format: skeinv1.Format_FORMAT_YAML})
	wantOutput(t, string(resp.GetDocument()), err, texts...)
}

func appliedLines(resp *skeinv1.ApplyResponse) (lines string) {
	for _, a := range resp.GetApplied() {
		lines += a.GetObject().GetKind() + "/" + a.GetObject().GetName() + " " + a.GetAction() + "\n" + a.GetDiff()
	}
	return lines
}

// setReady writes a status, as an operator would.
func setReady(t *testing.T, w *apitest.World, status string) {
	t.Helper()
	row, _ := w.Consensus.Store().Get(state.Key{Kind: "databases.example.test", Namespace: "default", Name: "main"})
	obj, err := object.DecodeAny(row)
	if err != nil {
		t.Fatal(err)
	}
	obj.(*object.Custom).Content["status"] = map[string]any{"conditions": []any{map[string]any{
		"type": "Ready", "status": status, "reason": "NoPrimary", "message": "the primary is down", "lastTransitionTime": time.Now().Format(time.RFC3339),
	}}}
	w.Put(obj)
}

func TestApplyDefinitionWithItsObjects(t *testing.T) {
	w := apitest.New(t)
	file := database("main", "instances: 2, bytes: 1e+06, users: [{name: anna}]") + "---\n" + databaseDefinition
	before := w.Consensus.Store().Index()

	resp, err := w.Root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(file), Diff: true})
	wantOutput(t, appliedLines(resp), err, "database.example.test/main created", "+  engine: postgres", "customresourcedefinition/databases.example.test created")
	_, err = w.Apply(strings.Replace(file, "instances: 2", "instances: 0", 1))
	wantRefusal(t, err, `t.yaml:4: database.example.test "main": spec.instances: `)
	_, err = w.Apply(strings.Replace(file, "instances: 2", "instances: 2, engin: mysql", 1))
	wantRefusal(t, err, "t.yaml:4", "spec.engin: unknown field")
	_, err = w.Apply(strings.Replace(file, "storage: false", "storage: true", 1))
	wantRefusal(t, err, "spec.versions")
	_, err = w.Apply(file + "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: a, namespace: missing}}")
	wantRefusal(t, err, `"missing"`)
	if w.Consensus.Store().Index() != before {
		t.Fatal("a diff or a rejected manifest changed the cluster")
	}

	w.MustApply(file)
	wantDatabase(t, w, "apiVersion: example.test/v1\n", "bytes: 1000000", "login: true", "generation: 1")
	setReady(t, w, "True")
	before = w.Consensus.Store().Index()
	resp, err = w.Apply(file)
	wantOutput(t, appliedLines(resp), err, "main unchanged", "databases.example.test unchanged")
	if w.Consensus.Store().Index() != before {
		t.Error("an unchanged manifest caused a write")
	}

	// A new field and its first use arrive together.
	file = strings.NewReplacer("bytes: 1e+06", "size: 5", "bytes: {", "size: {").Replace(file)
	resp, err = w.Apply(file)
	wantOutput(t, appliedLines(resp), err, "main configured", "databases.example.test configured")
	wantDatabase(t, w, "size: 5", "generation: 2", "type: Ready")

	deleted, err := w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Manifest: []byte(file)})
	wantOutput(t, appliedLines(&skeinv1.ApplyResponse{Applied: deleted.GetDeleted()}), err, "database.example.test/main deleted\ncustomresourcedefinition/")
}

func TestApplyWithoutDefinition(t *testing.T) {
	w := apitest.New(t)
	_, err := w.Apply(database("main", "instances: 1"))
	wantRefusal(t, err, "t.yaml:2", "whose definition is not installed", "skein get crds")

	monitor := strings.NewReplacer("example.test", "monitoring.coreos.com", "Database", "ServiceMonitor", "databases", "servicemonitors")
	resp, err := w.Apply(monitor.Replace(database("m", "instances: 1")))
	wantOutput(t, strings.Join(resp.GetWarnings(), "\n"), err, "ServiceMonitor m is ignored")
	w.MustApply(monitor.Replace(databaseDefinition))
	resp, err = w.Apply(monitor.Replace(database("m", "instances: 1")))
	wantOutput(t, appliedLines(resp), err, "servicemonitor.monitoring.coreos.com/m created")
}

func TestApplyKeepsFieldsOfOtherManagers(t *testing.T) {
	w := withDatabase(t)
	if _, err := w.Root.Patch(t.Context(), &skeinv1.PatchRequest{Object: mainDatabase, StrategicPatch: []byte("spec: {instances: 3, engine: mysql}")}); err != nil {
		t.Fatal(err)
	}
	_, err := w.Apply(database("main", "instances: 4"))
	wantRefusal(t, err, "t.yaml:4", "spec.instances: is 3 (set by ", "but the manifest specifies 4", "--force")
	w.MustApply(database("main", "instances: 3"))
	w.MustApply(strings.Replace(database("main", "instances: 4"), "/v1", "/v1beta1", 1))
	wantDatabase(t, w, "spec:\n  engine: mysql\n  instances: 4\n")
	if _, err := w.Root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(database("main", "instances: 4, engine: postgres")), Force: true}); err != nil {
		t.Fatal(err)
	}
	wantDatabase(t, w, "engine: postgres")
}

func TestPruneCustomObjects(t *testing.T) {
	w := withDatabase(t)
	created := &skeinv1.ApplyRequest{Manifest: []byte(database("manual", "instances: 1")), CreateOnly: true}
	if _, err := w.Root.Apply(t.Context(), created); err != nil {
		t.Fatal(err)
	}
	_, err := w.Root.Apply(t.Context(), created)
	wantRefusal(t, err, "already exists")
	resp, err := w.Root.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(database("next", "instances: 1")), PruneSelector: "app=shop"})
	if got, want := appliedLines(resp), "database.example.test/next created\ndatabase.example.test/main pruned\n"; err != nil || got != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	w.MustApply(database("manual", "instances: 2")) // no conflict with the creation
}

func TestPatchCustomObject(t *testing.T) {
	w := withDatabase(t)
	setReady(t, w, "True")
	resp, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "db", Name: "main", Format: skeinv1.Format_FORMAT_YAML})
	if err != nil {
		t.Fatal(err)
	}
	edit := func(from, to string) *skeinv1.PatchRequest {
		after := strings.Replace(string(resp.GetDocument()), from, to, 1)
		return &skeinv1.PatchRequest{Edit: &skeinv1.Edit{Before: resp.GetDocument(), After: []byte(after), Filename: "text"}}
	}
	for _, tt := range []struct {
		req           *skeinv1.PatchRequest
		want, refusal string
	}{
		{req: &skeinv1.PatchRequest{MergePatch: []byte(`{"metadata":{"labels":{"tier":"db"}}}`)}, want: "tier: db"},
		{req: &skeinv1.PatchRequest{JsonPatch: []byte(`[{"op":"add","path":"/spec/users/-","value":{"name":"ben"}}]`)}, want: "name: ben"},
		{req: edit("instances: 2", "instances: 5"), want: "instances: 5\n  users:\n  - login: true\n    name: anna\n  - login"},
		{req: edit("engine: postgres", "engine: oracle"), refusal: "text:"},
		{req: &skeinv1.PatchRequest{MergePatch: []byte(`{"spec":{"replicas":1}}`)}, refusal: "spec.replicas: unknown field"},
		{req: &skeinv1.PatchRequest{MergePatch: []byte(`{"metadata":{"name":"other"}}`)}, refusal: "metadata.name: cannot be changed"},
		{req: &skeinv1.PatchRequest{MergePatch: []byte(`{"status":{"instances":1}}`)}, refusal: "status: cannot be changed"},
		{req: &skeinv1.PatchRequest{MergePatch: []byte(`{"spec":{"instances":1}}`), ExpectVersion: 1}, refusal: "was modified"},
		{req: &skeinv1.PatchRequest{DryRun: &skeinv1.PatchRequest{Object: mainDatabase, MergePatch: []byte(`{"spec":{"instances":9}}`)}}, want: "instances: 5"},
	} {
		tt.req.Object = mainDatabase
		if _, err := w.Root.Patch(t.Context(), tt.req); tt.refusal != "" {
			wantRefusal(t, err, tt.refusal)
		} else if err != nil {
			t.Errorf("%v: %v", tt.req, err)
		} else {
			wantDatabase(t, w, tt.want)
		}
	}
	_, err = w.Root.Patch(t.Context(), &skeinv1.PatchRequest{
		Object: &skeinv1.ObjectRef{Kind: "crd", Name: "databases.example.test"}, MergePatch: []byte(`{"spec":{"names":{"shortNames":["dbase"]}}}`),
	})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "dbase"}); err != nil {
		t.Error(err)
	}
}

func TestGetCustomObjects(t *testing.T) {
	w := withDatabase(t)
	w.MustApply(database("other", "instances: 1, engine: mysql, expiry: 2999-01-02T03:04:05Z"))
	setReady(t, w, "True")
	for _, tt := range []struct {
		req  *skeinv1.GetRequest
		want string
	}{
		{&skeinv1.GetRequest{Kind: "Database"}, "NAME INSTANCES READY|main 2 True|other 1 <none>"},
		{&skeinv1.GetRequest{Kind: "databases.example.test", AllNamespaces: true, FieldSelector: "spec.engine=postgres"}, "NAMESPACE NAME INSTANCES READY|default main 2 True"},
		{&skeinv1.GetRequest{Kind: "db", Name: "other", Format: skeinv1.Format_FORMAT_WIDE}, "NAME INSTANCES READY EXPIRY|other 1 <none> 2999-01-02 03:04:05 UTC"},
		{&skeinv1.GetRequest{Kind: "databases.v1beta1.example.test", LabelSelector: "app=blog"}, "NAME AGE"},
		{&skeinv1.GetRequest{Kind: "db", Format: skeinv1.Format_FORMAT_NAME}, "database.example.test/main\ndatabase.example.test/other\n"},
	} {
		resp, err := w.Root.Get(t.Context(), tt.req)
		got := string(resp.GetDocument()) + strings.Join(resp.GetTable().GetColumns(), " ")
		for _, row := range resp.GetTable().GetRows() {
			got += "|" + strings.Join(row.GetCells(), " ")
		}
		if diff := cmp.Diff(tt.want, got); err != nil || diff != "" {
			t.Errorf("%v: %v\n%s", tt.req, err, diff)
		}
	}
	_, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "databses"})
	wantRefusal(t, err, "did you mean databases?")
	_, err = w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "db", Name: "mian"})
	wantRefusal(t, err, "not found", "did you mean main?")
	_, err = w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "db", FieldSelector: "spec.instances=1"})
	wantRefusal(t, err, "spec.engine")

	stream, err := w.Root.Watch(t.Context(), &skeinv1.GetRequest{Kind: "db", Name: "main"})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = stream.Close() }()
	for _, want := range []string{"True", "False"} {
		msg, err := stream.Receive()
		wantOutput(t, msg.GetTable().String(), err, want)
		if want == "True" {
			setReady(t, w, "False")
		}
	}
}

func TestDiagnoseCustomObject(t *testing.T) {
	w := withDatabase(t)
	text, err := w.Explain("db", "main")
	wantOutput(t, text, err, "has no status")

	setReady(t, w, "False")
	status, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{Json: true})
	wantOutput(t, string(status.GetJson()), err, "database default/main is not Ready: NoPrimary: the primary is down", `"skein explain databases.example.test/main"`, `"transient": true`)
	text, err = w.Explain("databases.example.test", "main")
	wantOutput(t, text, err, "database.example.test/main is not Ready", "NoPrimary: the primary is down")
	described, err := w.Root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: mainDatabase})
	wantOutput(t, described.GetText(), err, "Database (example.test/v1)", "Spec:\n  engine: postgres\n", "Ready  False   NoPrimary")
	described, err = w.Root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: "crds", Name: "databases.example.test"}})
	wantOutput(t, described.GetText(), err, "v1beta1  served, storage, deprecated", "Established")

	setReady(t, w, "True")
	if status, err = w.Root.Status(t.Context(), &skeinv1.StatusRequest{}); err != nil || strings.Contains(status.GetText(), "database") {
		t.Errorf("got %q, %v, want no problem with the database", status.GetText(), err)
	}
}

func TestExplainCustomKinds(t *testing.T) {
	w := withDatabase(t)
	client := skeinv1connect.NewExplainServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	for path, want := range map[string]string{
		"db.spec":                               "instances\t<integer> -required-\n    The number of servers.",
		"databases.example.test.spec.engine":    "Values: postgres, mysql\nDefault: \"postgres\"",
		"databases.v1beta1.example.test":        "VERSION:    v1beta1",
		"database.spec.users.login":             "FIELD: login <boolean>",
		"database.example.test.metadata.labels": "map[string]string",
	} {
		resp, err := client.ExplainFields(t.Context(), &skeinv1.ExplainFieldsRequest{Path: path})
		wantOutput(t, resp.GetText(), err, want)
	}
	_, err := client.ExplainFields(t.Context(), &skeinv1.ExplainFieldsRequest{Path: "db.spec.instance"})
	wantRefusal(t, err, "did you mean instances?")
	for _, name := range []string{"", "db", "stores"} {
		resp, err := client.ListCustomKinds(t.Context(), &skeinv1.ListCustomKindsRequest{Name: name})
		wantOutput(t, resp.String(), err, ".spec.instances")
	}
}

func TestCustomObjectsNeedPermission(t *testing.T) {
	w := withDatabase(t)
	client := w.Client(w.Server.ClientHandler(), roleToken(t, w, "view"))
	_, err := client.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(database("main", "instances: 9"))})
	apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)

	client = w.Client(w.Server.ClientHandler(), roleToken(t, w, "edit"))
	_, err = client.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(strings.Replace(databaseDefinition, "[db]", "[d]", 1))})
	apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
}

func roleToken(t *testing.T, w *apitest.World, role string) string {
	t.Helper()
	resp, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: role})
	if err != nil {
		t.Fatal(err)
	}
	return resp.GetToken()
}
