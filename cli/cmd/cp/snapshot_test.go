package cp

import "testing"

func TestParseSnapshot(t *testing.T) {
	for text, want := range map[string]snapshotPath{
		"data@old:uploads":    {claim: "data", snapshot: "old", path: "uploads"},
		"shop/data@old:/a/b":  {namespace: "shop", claim: "data", snapshot: "old", path: "/a/b"},
		"data@old:mail/a@b:c": {claim: "data", snapshot: "old", path: "mail/a@b:c"},
	} {
		if got, ok := parseSnapshot(text); !ok || got != want {
			t.Errorf("parseSnapshot(%s) = %+v, %t, want %+v", text, got, ok, want)
		}
	}

	for _, text := range []string{
		"-", "logo@2x.png", "./data@old:a", "/tmp/data@old:a", "a/b/data@old:c", ":a@b", "web-1:/srv/a@b:c", "deploy/web:/a@b",
	} {
		if got, ok := parseSnapshot(text); ok {
			t.Errorf("parseSnapshot(%s) = %+v, want a local path or a path in a container", text, got)
		}
	}
}
