package provision

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

const editedSettings = `# Mine.
#SKEIN_INIT=true
  SKEIN_LABEL = a=b c  ` + "\r" + `
SKEIN_JOIN="a,\
b"
SKEIN_NAME='x' "y\"\n"z'
HTTPS_PROXY='one
SKEIN_HIDDEN=inside a value'
SKEIN_SOCKET=/run/a\ b
not an assignment
SKEIN_MAX_PODS=1
SKEIN_MAX_PODS=2`

func TestParseSettings(t *testing.T) {
	t.Parallel()
	want := map[string]string{"SKEIN_LABEL": "a=b c", "SKEIN_JOIN": "a,b", "SKEIN_NAME": `xy"\nz'`, "SKEIN_SOCKET": "/run/a b", "SKEIN_MAX_PODS": "2"}
	if diff := cmp.Diff(want, parseSettings(editedSettings)); diff != "" {
		t.Errorf("parseSettings (-want +got):\n%s", diff)
	}
}

func TestEditSettingsKeepsOtherLines(t *testing.T) {
	t.Parallel()
	got := editSettings("# Mine.\nSKEIN_JOIN=\"a,\\\nb\"\nSKEIN_INIT=true\nHTTPS_PROXY='a\nSKEIN_INIT=b'", map[string]string{"SKEIN_JOIN": "c:1,d:2", "SKEIN_INIT": ""})
	if want := "# Mine.\nHTTPS_PROXY='a\nSKEIN_INIT=b'\nSKEIN_JOIN=c:1,d:2\n"; got != want {
		t.Errorf("editSettings = %q, want %q", got, want)
	}
	const value = "a \"b\" 'c' $d \\\ne"
	if got := parseSettings(editSettings(editedSettings, map[string]string{"SKEIN_LABEL": value}))["SKEIN_LABEL"]; got != value {
		t.Errorf("the value reads back as %q, want %q", got, value)
	}
}

func TestParseSetFlag(t *testing.T) {
	t.Parallel()
	for item, ok := range map[string]bool{"SKEIN_LABEL=a=b": true, "PATH=/x": false, "SKEIN_A;b=c": false, "SKEIN_LABEL": false, "SKEIN_INIT=true": false, "SKEIN_TOKEN=x": false} {
		if _, err := ParseSettings([]string{item}); (err == nil) != ok {
			t.Errorf("ParseSettings(%q) = %v, want success %t", item, err, ok)
		}
	}
}
