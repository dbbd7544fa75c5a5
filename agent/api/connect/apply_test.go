package connect_test

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// commandContext returns a client context that names the CLI command.
func commandContext(t testing.TB, verb string) context.Context {
	t.Helper()
	ctx, info := connect.NewClientContext(t.Context())
	info.RequestHeader().Set(backend.HeaderVerb, verb)
	return ctx
}

// applyAll applies a manifest and returns the result line of each object.
func applyAll(w *apitest.World, req *skeinv1.ApplyRequest, manifest string) (string, *skeinv1.ApplyResponse, error) {
	w.T.Helper()
	req.Manifest = []byte(manifest)
	req.Filename = "t.yaml"
	out, err := w.Root.Apply(commandContext(w.T, "skein apply"), req)
	var lines []string
	for _, a := range out.GetApplied() {
		lines = append(lines, fmt.Sprintf("%s/%s %s", a.GetObject().GetKind(), a.GetObject().GetName(), a.GetAction()))
	}
	return strings.Join(lines, ", "), out, err
}

func scaleTo(w *apitest.World, name string, replicas int) {
	w.T.Helper()
	_, err := w.Root.Patch(commandContext(w.T, "skein scale"), &skeinv1.PatchRequest{
		Object: &skeinv1.ObjectRef{Kind: "deploy", Name: name}, MergePatch: fmt.Appendf(nil, `{"spec":{"replicas":%d}}`, replicas),
	})
	if err != nil {
		w.T.Fatal(err)
	}
}

func TestPatchDryRun(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(apitest.WebManifest)
	before := w.Consensus.Store().Index()
	req := &skeinv1.PatchRequest{Object: &skeinv1.ObjectRef{Kind: "deploy", Name: "web"}, MergePatch: []byte(`{"spec":{"replicas":7}}`), Format: skeinv1.Format_FORMAT_YAML}
	out, err := w.Root.Patch(t.Context(), &skeinv1.PatchRequest{Object: req.GetObject(), DryRun: req})
	if err != nil || out.GetApplied().GetAction() != "configured" || !strings.Contains(string(out.GetDocument()), "\n  replicas: 7\n") {
		t.Errorf("dry-run Patch() = %v, %v; want action configured and a document with 7 replicas", out, err)
	}
	req.MergePatch = []byte(`{"spec":{"replicsa":7}}`)
	if _, err := w.Root.Patch(t.Context(), &skeinv1.PatchRequest{Object: req.GetObject(), DryRun: req}); err == nil || !strings.Contains(err.Error(), "did you mean replicas?") {
		t.Errorf("Patch() with a misspelled field = %v, want an error that suggests replicas", err)
	}
	if _, err := w.Root.Patch(t.Context(), &skeinv1.PatchRequest{Object: req.GetObject()}); err == nil { // an older build sees a dry run as a request without a patch
		t.Error("a request without a patch was accepted")
	}
	if after := w.Consensus.Store().Index(); after != before {
		t.Errorf("log index changed from %d to %d", before, after)
	}
}

func TestDeleteOrder(t *testing.T) {
	w := apitest.New(t)
	text := []byte("apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\n---\n" + apitest.WebManifest)
	w.MustApply(string(text))
	out, err := w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Manifest: text})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, d := range out.GetDeleted() {
		got = append(got, d.GetObject().GetKind())
	}
	if want := []string{"deployment", "configmap", "namespace"}; !slices.Equal(got, want) {
		t.Errorf("deleted in the order %v, want %v", got, want)
	}
}

func TestApplyConflictsWithScale(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(apitest.WebManifest)
	scaleTo(w, "web", 5)
	before := w.Consensus.Store().Index()
	for _, dry := range []bool{true, false} {
		_, _, err := applyAll(w, &skeinv1.ApplyRequest{DryRun: dry}, apitest.WebManifest)
		info := apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitFailed)
		want := `t.yaml:6: deployment "web": spec.replicas: is 5 (set by root@n1 (skein scale), 0s ago), but the manifest specifies 2; nothing was changed`
		if connect.CodeOf(err) != connect.CodeFailedPrecondition || !strings.HasSuffix(justNow(err), want) || !strings.Contains(info.GetHint(), "--force") {
			t.Errorf("got %v (%s)\nwant %s", err, info.GetHint(), want)
		}
	}
	if now := w.Consensus.Store().Index(); now != before || w.Replicas("web") != 5 {
		t.Errorf("got %d replicas at index %d, want 5 at %d", w.Replicas("web"), now, before)
	}

	if got, _, err := applyAll(w, &skeinv1.ApplyRequest{}, strings.Replace(apitest.WebManifest, "  replicas: 2\n", "", 1)); err != nil || got != "deployment/web unchanged" || w.Replicas("web") != 5 {
		t.Errorf("apply without spec.replicas: got %s, %v, %d replicas; want unchanged with 5", got, err, w.Replicas("web"))
	}
	if got, _, err := applyAll(w, &skeinv1.ApplyRequest{Force: true}, apitest.WebManifest); err != nil || got != "deployment/web configured" || w.Replicas("web") != 2 {
		t.Errorf("apply with Force: got %s, %v, %d replicas; want configured with 2", got, err, w.Replicas("web"))
	}
	if got, _, err := applyAll(w, &skeinv1.ApplyRequest{}, strings.Replace(apitest.WebManifest, "replicas: 2", "replicas: 4", 1)); err != nil || got != "deployment/web configured" {
		t.Errorf("apply after a forced apply: got %s, %v; want configured", got, err)
	}
}

func TestApplyWarnsAboutCurlyQuotes(t *testing.T) {
	w := apitest.New(t)
	_, out, err := applyAll(w, &skeinv1.ApplyRequest{Filename: "x.yaml"}, "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata: {a: “b”}\n")
	if err != nil {
		t.Fatal(err)
	}
	if all := out.GetWarnings(); len(all) != 1 || !strings.Contains(all[0], "data.a: contains curly quotes") {
		t.Errorf("got warnings %q, want one about the curly quotes", all)
	}
}

func TestApplyMatchingValueResolvesConflict(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(apitest.WebManifest)
	scaleTo(w, "web", 5)
	for _, step := range []struct{ replicas, want string }{
		{"5", "deployment/web unchanged"}, {"5", "deployment/web unchanged"}, {"3", "deployment/web configured"},
	} {
		got, _, err := applyAll(w, &skeinv1.ApplyRequest{}, strings.Replace(apitest.WebManifest, "replicas: 2", "replicas: "+step.replicas, 1))
		if err != nil || got != step.want {
			t.Errorf("apply with replicas %s: got %s, %v; want %s", step.replicas, got, err, step.want)
		}
	}
	index := w.Consensus.Store().Index()
	if _, _, err := applyAll(w, &skeinv1.ApplyRequest{}, strings.Replace(apitest.WebManifest, "replicas: 2", "replicas: 3", 1)); err != nil || w.Consensus.Store().Index() != index {
		t.Errorf("repeated apply: got error %v and store modified = %t; want no error and no write", err, w.Consensus.Store().Index() != index)
	}
}

func TestManagedFieldsShownOnRequest(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(apitest.WebManifest)
	for _, show := range []bool{false, true} {
		got, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: "deploy", Name: "web", Format: skeinv1.Format_FORMAT_YAML, ManagedFields: show})
		if err != nil || strings.Contains(string(got.GetDocument()), "managedFields") != show {
			t.Errorf("Get() with ManagedFields = %t: got error %v; want managedFields in the document only on request:\n%s", show, err, got.GetDocument())
		}
	}
}

func TestDiff(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(apitest.WebManifest + "---\n" + apitest.SecretManifest)
	scaleTo(w, "web", 5)
	index := w.Consensus.Store().Index()
	text := strings.Replace(apitest.WebManifest, "demo:v1", "demo:v2", 1) + "---\n" + strings.Replace(apitest.SecretManifest, apitest.SecretValue, "another-canary-77", 1)
	_, out, err := applyAll(w, &skeinv1.ApplyRequest{Diff: true}, text)
	if err != nil {
		t.Fatal(err)
	}
	web, secret := out.GetApplied()[0], out.GetApplied()[1]
	for _, want := range []string{"-  replicas: 5\n+  replicas: 2\n", "-      - image: skein/demo:v1\n+      - image: skein/demo:v2\n"} {
		if !strings.Contains(web.GetDiff(), want) {
			t.Errorf("the diff does not contain %q:\n%s", want, web.GetDiff())
		}
	}
	if len(web.GetConflicts()) != 1 || !strings.Contains(web.GetConflicts()[0], "spec.replicas: is 5 (set by root@n1 (skein scale)") {
		t.Errorf("got conflicts %q, want one for spec.replicas that names skein scale", web.GetConflicts())
	}
	if got := secret.GetDiff(); !strings.Contains(got, "-  password: (19 bytes)\n+  password: (changed, 17 bytes)\n") || strings.Contains(got, "canary") {
		t.Errorf("want a Secret diff that shows sizes but no values, got:\n%s", got)
	}
	if w.Consensus.Store().Index() != index {
		t.Error("the store was modified")
	}
}

func TestWorkloadDiffShowsOnlyChanges(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ kind, from, to, want string }{
		{object.KindJob, "spec: {template", "spec: {completions: 1, parallelism: 2, template", "- parallelism: 1 + parallelism: 2"},
		{object.KindCronJob, "0 3 * * *", "0 4 * * *", "- schedule: 0 3 * * * + schedule: 0 4 * * *"},
		{object.KindDaemonSet, "image: i", "image: j", "- - image: i + - image: j"},
		{object.KindReplicaSet, "spec: {selector", "spec: {replicas: 3, selector", "- replicas: 1 + replicas: 3"},
	} {
		t.Run(tt.kind, func(t *testing.T) {
			w := apitest.New(t)
			text := fmt.Sprintf(apitest.MinimalManifests[tt.kind], "one")
			w.MustApply(text)
			index := w.Consensus.Store().Index()
			for manifest, want := range map[string]string{text: "", strings.Replace(text, tt.from, tt.to, 1): tt.want} {
				_, out, err := applyAll(w, &skeinv1.ApplyRequest{Diff: true}, manifest)
				if err != nil {
					t.Fatal(err)
				}
				var changed []string
				diff := out.GetApplied()[0].GetDiff()
				for line := range strings.Lines(diff) {
					if strings.HasPrefix(line, "- ") || strings.HasPrefix(line, "+ ") {
						changed = append(changed, strings.Fields(line)...)
					}
				}
				if got := strings.Join(changed, " "); got != want {
					t.Errorf("the diff changes %q, want %q:\n%s", got, want, diff)
				}
			}
			if w.Consensus.Store().Index() != index {
				t.Error("the store was modified")
			}
		})
	}
}

func TestConflictHidesSecretValues(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(apitest.SecretManifest)
	_, err := w.Root.Patch(commandContext(t, "curl"), &skeinv1.PatchRequest{Object: &skeinv1.ObjectRef{Kind: "secret", Name: "db"}, MergePatch: []byte(`{"stringData":{"password":"another-canary-77"}}`)})
	if err != nil {
		t.Fatal(err)
	}
	_, _, err = applyAll(w, &skeinv1.ApplyRequest{}, apitest.SecretManifest)
	apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitFailed)
	if want := `secret "db": data.password: is a value of 17 bytes (set by root@n1 (curl), 0s ago), but the manifest specifies a value of 19 bytes`; !strings.Contains(justNow(err), want) || strings.Contains(err.Error(), "canary") {
		t.Errorf("got %v\nwant %s", err, want)
	}
}

func TestApplyDryRun(t *testing.T) {
	w := apitest.New(t)
	index := w.Consensus.Store().Index()
	got, out, err := applyAll(w, &skeinv1.ApplyRequest{DryRun: true, Format: skeinv1.Format_FORMAT_YAML}, apitest.WebManifest+"---\n"+apitest.SecretManifest)
	if err != nil || got != "deployment/web created, secret/db created" {
		t.Fatalf("dry-run apply = %s, %v; want both objects created", got, err)
	}
	for _, want := range []string{"kind: List", "progressDeadlineSeconds: 600", canary64} {
		if !strings.Contains(string(out.GetDocument()), want) {
			t.Errorf("the document does not contain %q:\n%s", want, out.GetDocument())
		}
	}
	if strings.Contains(string(out.GetDocument()), "resourceVersion") || w.Consensus.Store().Index() != index {
		t.Errorf("the store was modified, or the document has a resourceVersion:\n%s", out.GetDocument())
	}
	for name, bad := range map[string]string{
		"no such namespace":      "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, namespace: nowhere}\n",
		"forbidden in namespace": "apiVersion: v1\nkind: Pod\nmetadata: {name: a}\nspec: {hostPID: true, containers: [{name: a, image: a}]}\n",
	} {
		if _, _, err := applyAll(w, &skeinv1.ApplyRequest{DryRun: true}, apitest.WebManifest+"---\n"+bad); err == nil {
			t.Errorf("%s: the dry run succeeded, want an error", name)
		}
	}
}

const shop = `apiVersion: v1
kind: ConfigMap
metadata: {name: %s, labels: {app: %s}}
`

func TestPruneDeletesRemovedObjects(t *testing.T) {
	w := apitest.New(t)
	configMap := func(name, app string) string { return fmt.Sprintf(shop, name, app) }
	w.MustApply(configMap("stays", "shop") + "---\n" + configMap("goes", "shop") + "---\n" + configMap("other", "blog") +
		"---\napiVersion: v1\nkind: Namespace\nmetadata: {name: shop, labels: {app: shop}}\n" +
		"---\n" + strings.Replace(configMap("elsewhere", "shop"), "name:", "namespace: shop, name:", 1) +
		"---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: labelled}\n")
	if _, err := w.Root.Patch(t.Context(), &skeinv1.PatchRequest{Object: &skeinv1.ObjectRef{Kind: "cm", Name: "labelled"}, MergePatch: []byte(`{"metadata":{"labels":{"app":"shop"}}}`)}); err != nil {
		t.Fatal(err)
	}
	if _, _, err := applyAll(w, &skeinv1.ApplyRequest{CreateOnly: true}, configMap("alone", "shop")); err != nil {
		t.Fatal(err)
	}
	remaining := func() string {
		var out []string
		for _, row := range w.Consensus.Store().List(object.KindConfigMap, "", "") {
			out = append(out, row.Key.Name)
		}
		slices.Sort(out)
		return strings.Join(out, " ")
	}
	all := remaining()
	for _, req := range []*skeinv1.ApplyRequest{{DryRun: true}, {}} {
		req.PruneSelector = "app=shop"
		got, out, err := applyAll(w, req, configMap("stays", "shop"))
		if err != nil || got != "configmap/stays unchanged, configmap/goes pruned" || !out.GetApplied()[1].GetAwaitable() {
			t.Errorf("apply with prune = %s, %v; want stays unchanged and goes pruned", got, err)
		}
		if req.GetDryRun() && remaining() != all {
			t.Errorf("a dry run deleted ConfigMaps; only %s remain", remaining())
		}
	}
	if got := remaining(); got != "alone elsewhere labelled other stays" {
		t.Errorf(`remaining ConfigMaps = %s, want all except "goes"`, got)
	}
	if _, ok := w.Consensus.Store().Get(state.Key{Kind: object.KindNamespace, Name: "shop"}); !ok {
		t.Error("a namespace was pruned")
	}
	for _, selector := range []string{"app!=blog", "!app"} {
		_, _, err := applyAll(w, &skeinv1.ApplyRequest{PruneSelector: selector}, configMap("stays", "shop"))
		apitest.WantError(t, err, connect.CodeInvalidArgument, backend.ExitUsage)
	}
}

func TestPruneDeletesNothingIfApplyFails(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(apitest.WebManifest + "---\n" + fmt.Sprintf(shop, "goes", "shop"))
	scaleTo(w, "web", 5)
	_, _, err := applyAll(w, &skeinv1.ApplyRequest{PruneSelector: "app=shop"}, apitest.WebManifest)
	apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitFailed)
	if len(w.Consensus.Store().List(object.KindConfigMap, "", "")) != 1 {
		t.Error("the ConfigMap was pruned")
	}
}

func TestApplyAcceptsAnyOrder(t *testing.T) {
	w := apitest.New(t)
	got, _, err := applyAll(w, &skeinv1.ApplyRequest{}, strings.Replace(fmt.Sprintf(shop, "a", "shop"), "name:", "namespace: late, name:", 1)+
		"---\napiVersion: v1\nkind: Namespace\nmetadata: {name: late}\n")
	if err != nil || got != "configmap/a created, namespace/late created" {
		t.Errorf("apply with the namespace last = %s, %v; want both objects created", got, err)
	}
}

func TestNamespaceIsDeletedLast(t *testing.T) {
	w := apitest.New(t)
	text := strings.Replace(fmt.Sprintf(shop, "a", "shop"), "name:", "namespace: late, name:", 1) + "---\napiVersion: v1\nkind: Namespace\nmetadata: {name: late}\n"
	w.MustApply(text)
	out, err := w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Manifest: []byte(text)})
	if err != nil || len(out.GetDeleted()) != 2 || out.GetDeleted()[1].GetObject().GetKind() != "namespace" {
		t.Errorf("Delete() = %v, %v; want two objects deleted, the namespace last", out, err)
	}
}

func TestApplyConfigMapReportsDependentDeployments(t *testing.T) {
	w := apitest.New(t)
	config := func(value, label string) string {
		return "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c, labels: {l: " + label + "}}\ndata: {k: " + value + "}\n"
	}
	reader := strings.Replace(apitest.WebManifest, "image: skein/demo:v1", "image: skein/demo:v1\n        envFrom: [{configMapRef: {name: c}}]", 1)
	other := strings.Replace(apitest.WebManifest, "name: web", "name: other", 1)
	for _, tt := range []struct{ text, want string }{
		{config("a", "x") + "---\n" + reader + "---\n" + other, "configmap created, deployment created, deployment created"},
		{config("b", "x"), "configmap configured, deployment follows"},
		{config("b", "y"), "configmap configured"}, // the data is unchanged
		{config("c", "y") + "---\n" + reader, "configmap configured, deployment unchanged"},
	} {
		out, err := w.Apply(tt.text)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, a := range out.GetApplied() {
			got = append(got, a.GetObject().GetKind()+" "+a.GetAction())
		}
		if text := strings.Join(got, ", "); text != tt.want {
			t.Errorf("got %s, want %s", text, tt.want)
		}
	}
}

func TestPrintable(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"skein scale":                 "skein scale",
		"a\x1b[31m\nb\u202ec":         "a[31mbc",
		strings.Repeat("x", 60<<10):   strings.Repeat("x", backend.MaxPrintable),
		strings.Repeat("x", 49) + "é": strings.Repeat("x", 49),
		"\xff":                        "\ufffd",
	} {
		if got := backend.Printable(text); got != want {
			t.Errorf("Printable(%.60q) = %q, want %q", text, got, want)
		}
	}
}

func TestWriterNameIsTokenDescription(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(apitest.WebManifest)
	token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "edit", Description: "anna\x1b"})
	if err != nil {
		t.Fatal(err)
	}
	_, err = w.Client(w.Server.ClientHandler(), token.GetToken()).Patch(commandContext(t, "skein scale"), &skeinv1.PatchRequest{
		Object: &skeinv1.ObjectRef{Kind: "deploy", Name: "web"}, MergePatch: []byte(`{"spec":{"replicas":5}}`),
	})
	if err != nil {
		t.Fatal(err)
	}
	description, err := w.Root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: "deploy", Name: "web"}})
	if err != nil || !strings.Contains(description.GetText(), " by anna (skein scale)\n") {
		t.Errorf("Describe(): error %v; want the writer anna (skein scale) in:\n%s", err, description.GetText())
	}
}

// justNow returns the text of err with the elapsed time replaced by 0s, because a second or more
// may pass on a busy host.
func justNow(err error) string {
	return regexp.MustCompile(`, \d+s ago`).ReplaceAllString(err.Error(), ", 0s ago")
}

func TestCronJobDryRunShowsScheduleAndWarnings(t *testing.T) {
	text := strings.Replace(fmt.Sprintf(apitest.MinimalManifests[object.KindCronJob], "one"), "0 3 * * *", "0 */36 * * *", 1)
	_, out, err := applyAll(apitest.New(t), &skeinv1.ApplyRequest{DryRun: true}, text)
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(out.GetNotes(), "; "); !strings.HasPrefix(got, "cronjob/one would run next ") || strings.Count(got, " 00:00") != 3 {
		t.Errorf("got notes %q, want three midnights", got)
	}
	if got := strings.Join(out.GetWarnings(), "; "); !strings.Contains(got, "does not mean every 36 hours") {
		t.Errorf("got warnings %q, want one about the step", got)
	}
}
