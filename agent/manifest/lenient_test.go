package manifest

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
)

func TestTextsAreReadAsPeopleSaveThem(t *testing.T) {
	want := parseOne(t, twoContainers)
	for name, text := range map[string]string{
		"copied with its fence":       "```yaml\n" + twoContainers + "```\n",
		"no-break spaces behind keys": strings.Replace(strings.Replace(twoContainers, "kind: ", "kind:\u00a0", 1), "replicas: 2", "replicas:\u00a02", 1),
		"no-break spaces before":      strings.ReplaceAll(twoContainers, "  ", "\u00a0 "),
		"copied with words around it": "Here it is:\n\n```yaml\n" + twoContainers + "```\n\nApply it: now.\n",
		"carriage returns alone":      strings.ReplaceAll("# of an old Mac\n"+twoContainers, "\n", "\r"),
		"no-break spaces at the end":  strings.Replace(twoContainers, "replicas: 2", "replicas: 2\u00a0", 1),
	} {
		t.Run(name, func(t *testing.T) {
			got, err := Parse("x.yaml", []byte(text), "")
			if err != nil || len(got) != 1 || !sameJSON(got[0].Object, want.Object) {
				t.Errorf("got %v, %v", got, err)
			}
		})
	}
	data := "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata:\n  a: |\n    \u00a0x: {{ .Values.y }}\n    ```\n"
	got, err := Parse("x.yaml", []byte(data), "")
	if err != nil || got[0].Object.(*corev1.ConfigMap).Data["a"] != "\u00a0x: {{ .Values.y }}\n```\n" {
		t.Errorf("what a person keeps in a ConfigMap was changed: %v, %v", got, err)
	}
}

func TestFilesThatWereJoinedAreReadOneByOne(t *testing.T) {
	const file = "\ufeffapiVersion: v1\nkind: Namespace\nmetadata: {name: a}\n"
	other := strings.Replace(file, "name: a", "name: b", 1)
	for name, text := range map[string]string{
		"with a line between them": file + "---\n" + other,
		"with a line of its own":   file + "\ufeff---\n" + strings.TrimPrefix(other, "\ufeff"),
		"one behind the other":     file + other,
		"JSON":                     "{\"apiVersion\": \"v1\",\n\t\"kind\": \"Namespace\", \"metadata\": {\"name\": \"a\"}}\n\ufeff{\"apiVersion\": \"v1\", \"kind\": \"Namespace\", \"metadata\": {\"name\": \"b\"}}\n",
	} {
		t.Run(name, func(t *testing.T) {
			got, err := Parse("x.yaml", []byte(text), "")
			if err != nil || len(got) != 2 || got[0].Object.GetName()+got[1].Object.GetName() != "ab" {
				t.Errorf("got %v, %v", got, err)
			}
		})
	}
}

func TestCurlyQuotesThatAreKeptAreTold(t *testing.T) {
	for name, tt := range map[string]struct{ value, want string }{
		"curly":                  {"“blue”", `x.yaml:6: configmap "c": data.a: keeps its curly quotes: YAML takes off only plain ones (" or ')`},
		"curly and single":       {"‘blue’", `x.yaml:6: configmap "c": data.a: keeps its curly quotes`},
		"inside plain ones":      {`"“blue”"`, ""},
		"inside a text":          {"say “blue”", ""},
		"of a text in a block":   {"|\n    “blue”", ""},
		"an apostrophe":          {"dogs’", ""},
		"one sign alone":         {"”", ""},
		"what begins like these": {"“Blue” is a colour", ""},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := Parse("x.yaml", []byte("apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: c\ndata:\n  a: "+tt.value+"\n"), "")
			if err != nil {
				t.Fatal(err)
			}
			if told := strings.Join(Doubts(got), "\n"); !strings.HasPrefix(told, tt.want) || tt.want == "" && told != "" {
				t.Errorf("got %s\nwant %s", told, tt.want)
			}
		})
	}
	many := "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata: {" + strings.Repeat("x%: “x”, ", 12) + "}\n"
	for _, letter := range "abcdefghijkl" {
		many = strings.Replace(many, "%", string(letter), 1)
	}
	got, err := Parse("x.yaml", []byte(many), "")
	if err != nil {
		t.Fatal(err)
	}
	if told := Doubts(got); len(told) != maxDoubts+1 || told[maxDoubts] != "and 2 more values like these" {
		t.Errorf("of twelve it tells %q", told)
	}
	secret := "apiVersion: v1\nkind: Secret\nmetadata: {name: c}\nstringData: {a: “hidden”}\n"
	if got, err = Parse("x.yaml", []byte(secret), ""); err != nil {
		t.Fatal(err)
	}
	if told := Doubts(got); len(told) != 1 || strings.Contains(told[0], "hidden") {
		t.Errorf("of a Secret it tells %q", told)
	}
}

func TestFilesOfOtherProgramsAreCalledByTheirName(t *testing.T) {
	for name, tt := range map[string]struct{ text, want, hint string }{
		"Compose":                      {"version: '3'\nservices:\n  web: {image: nginx}\n", "x.yaml:1: is a Compose file, not a manifest", "skein apply -f FILE"},
		"kustomize":                    {"apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization\nresources: [a.yaml]\n", "x.yaml:1: is for kustomize", "kubectl kustomize FOLDER"},
		"kustomize without a kind":     {"resources: [a.yaml]\n", "x.yaml:1: is for kustomize", "kustomize build"},
		"a chart":                      {"apiVersion: v2\nname: web\nversion: 1.0.0\n", "x.yaml:1: describes a chart of Helm", "helm template"},
		"a template that is no YAML":   {"apiVersion: v1\nkind: Service\nmetadata:\n  {{- include \"x\" . | nindent 2 }}\n", "x.yaml:4: is a template of Helm", "helm template"},
		"a template that is YAML":      {strings.Replace(twoContainers, "replicas: 2", "replicas: \"{{ .Values.replicas }}\"", 1), "x.yaml:5: is a template of Helm", "helm template"},
		"JSON with a comment":          {"// exported\n{\"kind\": \"Pod\"}\n", "x.yaml:2: cannot be read", "begin with //"},
		"a dash of a word processor":   {strings.Replace(twoContainers, "- {name: log", "– {name: log", 1), "cannot be read", `'\u2013'`},
		"a letter that nobody sees":    {strings.Replace(twoContainers, "{name: web}", "{name: web\u200b}", 1), "metadata.name", `'\u200b'`},
		"a job of Nomad":               {"job \"web\" {\n  group \"a\" {}\n}\n", "want an object", "skein run"},
		"a web page":                   {"\n<!-- saved from url=(0022)https://example.com/ -->\n<!DOCTYPE html>\n<html><head><title>a: b</title>\n", "x.yaml:3: is a web page, not a manifest", "Raw"},
		"a web page that is XML":       {"<?xml version=\"1.0\"?>\n<html xmlns=\"http://www.w3.org/1999/xhtml\">\n", "x.yaml:2: is a web page, not a manifest", "Raw"},
		"a web page among manifests":   {twoContainers + "---\n<html>\n", ": is a web page, not a manifest", "Raw"},
		"a text of a word processor":   {"{\\rtf1\\ansi apiVersion: v1}\n", "x.yaml:1: is a text with fonts (RTF)", "plain text"},
		"what is packed":               {"\x1f\x8b\x08\x00", "x.yaml:1: is no text", ""},
		"a route":                      {"apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\nmetadata: {name: a}\n", "the kind HTTPRoute is not supported yet", "NodePort"},
		"a resource of somebody's own": {"apiVersion: cert-manager.io/v1\nkind: Certificate\nmetadata: {name: a}\n", "the kind Certificate of cert-manager.io/v1 is a custom resource", "Deployments"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := Parse("x.yaml", []byte(tt.text), "")
			fault, ok := err.(*Error) //nolint:errorlint // Parse returns no other
			if !ok || !strings.Contains(err.Error(), tt.want) || !strings.Contains(fault.Hint, tt.hint) {
				t.Errorf("got %v (%+v)\nwant %s (%s)", err, fault, tt.want, tt.hint)
			}
		})
	}
}

func TestWordsOfKindsThatKubernetesHas(t *testing.T) {
	for _, word := range []string{"ingressclass", "httproutes", "volumesnapshots.snapshot.storage.k8s.io"} {
		if msg, _, ok := object.Unsupported(word); !ok {
			t.Errorf("%s: nobody knows it: %s", word, msg)
		}
	}
}

func TestEachFileIsJudgedAlone(t *testing.T) {
	const (
		good   = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: %}\n"
		broken = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c\n"
		mail   = "Hello Anna, this is what we run: see below.\n\n```yaml\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: mail}\n```\n\nRegards: Ben\n"
	)
	one := func(name string) string { return strings.Replace(good, "%", name, 1) }
	for name, tt := range map[string]struct {
		files []string
		want  string // names, or the error
	}{
		"a mail beside manifests":             {[]string{one("a"), mail, one("b")}, "a mail b"},
		"a mail beside a broken manifest":     {[]string{one("a"), mail, broken}, "m.yaml:18: cannot be read"},
		"a mail before no-break spaces":       {[]string{mail, strings.Replace(one("b"), "kind: ", "kind:\u00a0", 1)}, "mail b"},
		"a manifest above a mail":             {[]string{one("a") + "---\n" + mail}, "m.yaml:6: "},
		"a broken manifest below a mail":      {[]string{mail + "---\n" + broken}, "cannot be read"},
		"JSON beside a fence":                 {[]string{`{"metadata": {"name": "a"}, "kind": "ConfigMap", "apiVersion": "v1"}` + "\nand:\n" + mail}, "m.yaml:"},
		"a file that is a list beside a mail": {[]string{one("a"), "- apiVersion: v1\n  kind: Pod\n", mail}, "want an object"},
	} {
		t.Run(name, func(t *testing.T) {
			text, starts := "", []int32(nil)
			for _, file := range tt.files {
				text += "---\n"
				starts = append(starts, int32(strings.Count(text, "\n"))+1) //nolint:gosec // few lines
				text += file
			}
			got, _, err := ParseFiles("m.yaml", []byte(text), starts, "")
			if err != nil {
				if !strings.Contains(err.Error(), tt.want) {
					t.Errorf("got %v, want %s", err, tt.want)
				}
				return
			}
			var names []string
			for _, m := range got {
				names = append(names, m.Object.GetName())
			}
			if strings.Join(names, " ") != tt.want {
				t.Errorf("got %v, want %s", names, tt.want)
			}
			// Who does not say where files begin is told of what would be dropped.
			if got, err := Parse("m.yaml", []byte(text), ""); len(tt.files) > 1 && err == nil {
				t.Errorf("as one file it holds %v", got)
			}
		})
	}
}

func sameJSON(a, b any) bool {
	x, _ := json.Marshal(a)
	y, _ := json.Marshal(b)
	return bytes.Equal(x, y)
}
