package image

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestFamiliar(t *testing.T) {
	for ref, want := range map[string]string{
		"nginx":                                 "nginx:latest",
		"docker.io/library/nginx:1":             "nginx:1",
		"skein/demo:v1":                         "skein/demo:v1",
		"docker.io/skein/demo:v1":               "skein/demo:v1",
		"index.docker.io/skein/demo":            "skein/demo:latest",
		"ghcr.io/a/b:c":                         "ghcr.io/a/b:c",
		"localhost:5000/x":                      "localhost:5000/x:latest",
		"x@sha256:" + strings.Repeat("0", 64):   "x@sha256:" + strings.Repeat("0", 64),
		"x:1@sha256:" + strings.Repeat("0", 64): "x:1@sha256:" + strings.Repeat("0", 64),
	} {
		if got, err := Familiar(ref); err != nil || got != want {
			t.Errorf("Familiar(%q) = %q, %v, want %q", ref, got, err, want)
		}
	}
	for _, ref := range []string{"", "UPPER", "a b", "x:", "-x", "x@sha256:1", strings.Repeat("0", 64)} {
		if got, err := Familiar(ref); err == nil {
			t.Errorf("Familiar(%q) = %q, want an error", ref, got)
		}
	}
}

// manyVolumes returns the JSON that follows the first key of a Volumes object, such that the object
// has maxVolumes+1 entries.
func manyVolumes() string {
	var b strings.Builder
	b.WriteString("{}")
	for i := range maxVolumes {
		fmt.Fprintf(&b, `,"/v%d":{}`, i)
	}
	return b.String()
}

func TestParseConfigurationErrors(t *testing.T) {
	tests := map[string]string{
		`{"config":{"User":"4294967296"}}`:                            "invalid user",
		`{"config":{"User":"2147483648"}}`:                            "invalid user",
		`{"config":{"User":"1:99999999999999999999"}}`:                "invalid user",
		`{"config":{"User":"a:b:c"}}`:                                 "invalid user",
		`{"config":{"User":"../x"}}`:                                  "invalid user",
		`{"config":{"Env":["NOVALUE"]}}`:                              "invalid environment variable",
		`{"config":{"Env":["=x"]}}`:                                   "invalid environment variable",
		`{"config":{"Cmd":["a\u0000b"]}}`:                             "NUL byte",
		`{"config":{"StopSignal":"; rm -rf"}}`:                        "invalid stop signal",
		`{"config":{"Cmd":["` + strings.Repeat("x", 600<<10) + `"]}}`: "arguments and variables exceed",
		`{"config":{"Cmd":[` + strings.Repeat(`"",`, 5000) + `""]}}`:  "5001 arguments",
		`{"config":{"Volumes":{"/a\u0000b":{}}}}`:                     "NUL byte",
		`{"config":{"Volumes":{"/x":` + manyVolumes() + `}}}`:         "129 volumes",
		`{"rootfs":{"type":"tape","diff_ids":["sha256:x"]}}`:          "type",
		`{"rootfs":{"type":"layers","diff_ids":["sha256:x"]}}`:        "invalid digest",
		`[`: "invalid image configuration",
		strings.Repeat(`{"config":`, 20_000) + `1` + strings.Repeat(`}`, 20_000): "invalid image configuration",
	}
	for data, want := range tests {
		_, err := parseConfiguration([]byte(data))
		var invalidErr *InvalidError
		if !errors.As(err, &invalidErr) || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60s: got error %v, want an InvalidError containing %q", data, err, want)
		}
	}
}

// FuzzDocuments checks that any input is either parsed into a valid manifest or configuration, or
// rejected.
func FuzzDocuments(f *testing.F) {
	f.Add([]byte(`{"schemaVersion":2,"config":{"digest":"sha256:` + strings.Repeat("0", 64) + `","size":1},"layers":[]}`))
	f.Add([]byte(`{"schemaVersion":2,"manifests":[{"platform":{"os":"linux"}}]}`))
	f.Add([]byte(`{"os":"linux","config":{"User":"1:2","ExposedPorts":{"1/tcp":{}}},"rootfs":{"type":"layers"}}`))
	l := Limits{}.withDefaults()
	f.Fuzz(func(t *testing.T, data []byte) {
		if doc, err := parseDocument(data, l); err == nil {
			parts := slices.Clone(doc.Layers)
			for _, m := range doc.candidates(thisPlatform) {
				parts = append(parts, m.Descriptor)
			}
			for _, m := range parts {
				if _, err := parseDigest(m.Digest.String()); err != nil {
					t.Errorf("accepted a document with an invalid digest: %v", err)
				}
			}
		}
		if c, err := parseConfiguration(data); err == nil && c.WorkingDir != "" && !filepath.IsAbs(c.WorkingDir) {
			t.Errorf("the working directory %q is not absolute", c.WorkingDir)
		}
	})
}
