package manifest

import (
	"reflect"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
)

func TestParseReportsPastedText(t *testing.T) {
	const (
		configMap = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: c\n  finalizers:\n  - example.com/a\n"
		fenced    = ": is a Markdown code fence"
		spaced    = ": has a non-breaking space"
	)
	for name, tt := range map[string]struct{ text, want string }{
		"code fence":               {"```yaml\n" + configMap + "```\n", "x.yaml:1" + fenced},
		"closing fence":            {configMap + "```", "x.yaml:7" + fenced},
		"fence in prose":           {"Here it is:\n\n```yaml\n" + configMap + "```\n\nApply it: now.\n", "x.yaml:3" + fenced},
		"fence in a later file":    {configMap + "---\nHi Anna,\n\n~~~\n" + configMap + "~~~\n", "x.yaml:10" + fenced},
		"fenced JSON":              {"```json\n{\"kind\": \"Pod\"}\n```\n", "x.yaml:1" + fenced},
		"space after a key":        {strings.Replace(configMap, "kind: ", "kind:\u00a0", 1), "x.yaml:2" + spaced},
		"space after a dash":       {strings.Replace(configMap, "- ", "-\u00a0", 1), "x.yaml:6" + spaced},
		"space in the indentation": {strings.ReplaceAll(configMap, "  ", "\u00a0 "), "x.yaml:4" + spaced},
		"space in a string":        {configMap + "data:\n  a: |\n    \u00a0b\nspec: {}\n", "x.yaml:10: "},
		"UTF-16 without a mark":    {"a\x00:\x00", "x.yaml:1: is not a text file: it has NUL bytes"},
	} {
		t.Run(name, func(t *testing.T) {
			if got, err := Parse("x.yaml", []byte(tt.text), ""); err == nil || !strings.HasPrefix(err.Error(), tt.want) {
				t.Errorf("Parse = %v, %v; want the error %s", got, err, tt.want)
			}
		})
	}
}

func TestParseCarriageReturns(t *testing.T) {
	got := parseOne(t, strings.ReplaceAll("# a comment\n"+twoContainers, "\n", "\r"))
	if want := parseOne(t, twoContainers); !reflect.DeepEqual(got.Object, want.Object) {
		t.Errorf("got %v, want %v", got.Object, want.Object)
	}
}

func TestParseKeepsMarkdownInStrings(t *testing.T) {
	data := "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: c}\ndata:\n  a: |\n    \u00a0x: {{ .Values.y }}\n    ```\n"
	got, err := Parse("x.yaml", []byte(data), "")
	if err != nil || got[0].Object.(*corev1.ConfigMap).Data["a"] != "\u00a0x: {{ .Values.y }}\n```\n" {
		t.Errorf("ConfigMap data was modified: %v, %v", got, err)
	}
}

func TestParseConcatenatedFiles(t *testing.T) {
	const file = "\ufeffapiVersion: v1\nkind: Namespace\nmetadata: {name: a}\n"
	other := strings.Replace(file, "name: a", "name: b", 1)
	for name, text := range map[string]string{
		"separator before BOM": file + "---\n" + other,
		"separator after BOM":  file + "\ufeff---\n" + strings.TrimPrefix(other, "\ufeff"),
		"no separator":         file + other,
		"JSON":                 "{\"apiVersion\": \"v1\",\n\t\"kind\": \"Namespace\", \"metadata\": {\"name\": \"a\"}}\n\ufeff{\"apiVersion\": \"v1\", \"kind\": \"Namespace\", \"metadata\": {\"name\": \"b\"}}\n",
	} {
		t.Run(name, func(t *testing.T) {
			got, err := Parse("x.yaml", []byte(text), "")
			if err != nil || len(got) != 2 || got[0].Object.GetName()+got[1].Object.GetName() != "ab" {
				t.Errorf("Parse = %v, %v; want the Namespaces a and b", got, err)
			}
		})
	}
}

func TestCurlyQuotesWarning(t *testing.T) {
	for name, tt := range map[string]struct{ value, want string }{
		"curly":                  {"“blue”", `x.yaml:6: configmap "c": data.a: contains curly quotes, which become part of the value; YAML only removes straight quotes (" or ')`},
		"single curly":           {"‘blue’", `x.yaml:6: configmap "c": data.a: contains curly quotes`},
		"inside straight quotes": {`"“blue”"`, ""},
		"mid-string":             {"say “blue”", ""},
		"block scalar":           {"|\n    “blue”", ""},
		"an apostrophe":          {"dogs’", ""},
		"lone quote":             {"”", ""},
		"quoted prefix":          {"“Blue” is a colour", ""},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := Parse("x.yaml", []byte("apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: c\ndata:\n  a: "+tt.value+"\n"), "")
			if err != nil {
				t.Fatal(err)
			}
			if warnings := strings.Join(Warnings(got), "\n"); !strings.HasPrefix(warnings, tt.want) || tt.want == "" && warnings != "" {
				t.Errorf("got %s\nwant %s", warnings, tt.want)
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
	if warnings := Warnings(got); len(warnings) != maxWarnings+1 || warnings[maxWarnings] != "and 2 more warnings" {
		t.Errorf("12 values in curly quotes: got warnings %q, want 10 and a count of the rest", warnings)
	}
	secret := "apiVersion: v1\nkind: Secret\nmetadata: {name: c}\nstringData: {a: “hidden”}\n"
	if got, err = Parse("x.yaml", []byte(secret), ""); err != nil {
		t.Fatal(err)
	}
	if warnings := Warnings(got); len(warnings) != 1 || strings.Contains(warnings[0], "hidden") {
		t.Errorf("Secret: got warnings %q, want one without the value", warnings)
	}
}

func TestParseIdentifiesOtherFormats(t *testing.T) {
	for name, tt := range map[string]struct{ text, want, hint string }{
		"Compose":                    {"version: '3'\nservices:\n  web: {image: nginx}\n", "x.yaml:1: is a Compose file, not a manifest", "skein apply -f FILE"},
		"kustomize":                  {"apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization\nresources: [a.yaml]\n", "x.yaml:1: is a kustomization file", "kubectl kustomize DIR"},
		"kustomize without a kind":   {"resources: [a.yaml]\n", "x.yaml:1: is a kustomization file", "kustomize build"},
		"a chart":                    {"apiVersion: v2\nname: web\nversion: 1.0.0\n", "x.yaml:1: is a Helm chart definition", "helm template"},
		"template with invalid YAML": {"apiVersion: v1\nkind: Service\nmetadata:\n  {{- include \"x\" . | nindent 2 }}\n", "x.yaml:4: is an unrendered Helm template", "helm template"},
		"template with valid YAML":   {strings.Replace(twoContainers, "replicas: 2", "replicas: \"{{ .Values.replicas }}\"", 1), "x.yaml:5: is an unrendered Helm template", "helm template"},
		"JSON with a comment":        {"// exported\n{\"kind\": \"Pod\"}\n", "x.yaml:2: invalid YAML", "start with //"},
		"en dash":                    {strings.Replace(twoContainers, "- {name: log", "– {name: log", 1), "invalid YAML", `'\u2013'`},
		"invisible character":        {strings.Replace(twoContainers, "{name: web}", "{name: web\u200b}", 1), "metadata.name", `'\u200b'`},
		"Nomad job":                  {"job \"web\" {\n  group \"a\" {}\n}\n", "expected an object", "skein run"},
		"a web page":                 {"\n<!-- saved from url=(0022)https://example.com/ -->\n<!DOCTYPE html>\n<html><head><title>a: b</title>\n", "x.yaml:3: is a web page, not a manifest", "Raw"},
		"XHTML page":                 {"<?xml version=\"1.0\"?>\n<html xmlns=\"http://www.w3.org/1999/xhtml\">\n", "x.yaml:2: is a web page, not a manifest", "Raw"},
		"a web page among manifests": {twoContainers + "---\n<html>\n", ": is a web page, not a manifest", "Raw"},
		"RTF":                        {"{\\rtf1\\ansi apiVersion: v1}\n", "x.yaml:1: is a rich text (RTF) file", "plain text"},
		"gzip":                       {"\x1f\x8b\x08\x00", "x.yaml:1: is not a text file", ""},
		"a route":                    {"apiVersion: gateway.networking.k8s.io/v1\nkind: TCPRoute\nmetadata: {name: a}\n", "the kind TCPRoute is not supported yet", "NodePort"},
		"custom resource":            {"apiVersion: cert-manager.io/v1\nkind: Certificate\nmetadata: {name: a}\n", "kind Certificate in cert-manager.io/v1 is a custom resource", "skein.dev/tls: auto"},
		"custom route":               {"apiVersion: traefik.io/v1alpha1\nkind: IngressRoute\nmetadata: {name: a}\n", "is a custom resource", "use an Ingress"},
		"custom workload":            {"apiVersion: example.com/v1\nkind: Widget\nmetadata: {name: a}\n", "is a custom resource", "skein get crds"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := Parse("x.yaml", []byte(tt.text), "")
			manifestErr, ok := err.(*Error) //nolint:errorlint // Parse always returns an *Error
			if !ok || !strings.Contains(err.Error(), tt.want) || !strings.Contains(manifestErr.Hint, tt.hint) {
				t.Errorf("got %v (%+v)\nwant %s (%s)", err, manifestErr, tt.want, tt.hint)
			}
		})
	}
}

func TestUnsupportedKindNames(t *testing.T) {
	for _, word := range []string{"tlsroute", "tcproutes", "volumesnapshots.snapshot.storage.k8s.io"} {
		if msg, _, ok := object.Unsupported(word); !ok {
			t.Errorf("%s is not recognized: %s", word, msg)
		}
	}
}
