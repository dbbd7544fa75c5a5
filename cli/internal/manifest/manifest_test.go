package manifest

import "testing"

func TestLocateText(t *testing.T) {
	m := &Manifest{Name: MultiFileName, Parts: []Part{{"a.yaml", 2}, {"dir/b.json", 12}}}
	for message, want := range map[string]string{
		`manifests:3: configmap "x" is specified twice, first on line 2`:                     "a.yaml:2: configmap \"x\" is specified twice, first at a.yaml:1",
		"manifests:14: configmap \"x\" is specified twice, first on line 5\nmanifests:2: no": "dir/b.json:3: configmap \"x\" is specified twice, first at a.yaml:4\na.yaml:1: no",
	} {
		if got := m.LocateText(message); got != want {
			t.Errorf("LocateText:\ngot  %s\nwant %s", got, want)
		}
	}
}
